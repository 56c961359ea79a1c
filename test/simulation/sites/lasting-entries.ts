/**
 * Writes entries that are never changed afterwards, and checks that every site still has them after graceful restarts.
 */

import { sleep } from '../../../src/kernel/timing/sleep.ts'
import type { Member } from './rest.ts'
import type { World } from './world.ts'

const COUNT = 200

export class LastingEntries {
  readonly #world: World
  readonly #members: readonly Member[]
  /** Maps each key to the id of its value and the sites that must hold it. */
  readonly #entries = new Map<string, { readonly id: number; readonly holders: readonly Member[] }>()

  constructor(world: World, members: readonly Member[]) {
    this.#world = world
    this.#members = members
  }

  /** Writes the entries in each sending site. The last entries are still being replicated when the promise resolves. */
  async write(): Promise<void> {
    const world = this.#world
    if (!world.keepsEntries) return
    const senders = this.#members.filter(({ site }) => site.sendsSinceMs !== undefined)
    for (const sender of senders) {
      // Wait before writing, because a new site is emptied when it receives the first message from its source.
      await sleep(sender.site.cluster.time, 1500)
      const entries = Array.from(
        { length: COUNT },
        (_, id) => [`lasting:${sender.site.name}${id}.`, { id }] as const,
      )
      await sender.application.cache.mset(entries, { ttl: 'never' })
      const holders = world.mode === 'invalidate' ? [sender] : this.#members
      for (const [key, { id }] of entries) this.#entries.set(key, { id, holders })
    }
  }

  async check(): Promise<void> {
    const world = this.#world
    if (!world.keepsEntries) return
    for (const member of this.#members) {
      const { site, application } = member
      const wanted = [...this.#entries].filter(([, { holders }]) => holders.includes(member))
      const values = await application.cache.mget(wanted.map(([key]) => key))
      const wrong = wanted.filter(([, { id }], i) => values[i]?.id !== id)
      if (wrong.length > 0 || site.emptyings.length > 0)
        world.log.violation(
          `${site.name} has lost ${wrong.length} entries, and emptied ${JSON.stringify(site.emptyings)}`,
        )
      world.tally('entries that outlast a restart', wanted.length - wrong.length)
    }
  }
}
