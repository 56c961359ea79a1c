/**
 * Simulates an operator who links the sites of a run with the procedures of `ringcache/admin`, and reconfigures the
 * sites while the applications run.
 */

import { addSite } from '../../../src/admin/sites/add-site.ts'
import { promoteSite, removeSite } from '../../../src/admin/sites/remove-site.ts'
import type { Site as AdminSite } from '../../../src/admin/sites/site.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { adminOf } from '../../support/sites/sites.ts'
import type { Site } from './site.ts'
import { REGION, type World } from './world.ts'

const ATTEMPTS_MAX = 40
const OPTIONS = { regions: [REGION] }

export class Operator {
  readonly #world: World
  readonly #sites: readonly Site[]
  readonly #sleep: (ms: number) => Promise<void>
  /** The only site that sends its changes, or undefined if all sites send. */
  #source: Site | undefined

  constructor(world: World, sites: readonly [Site, ...Site[]]) {
    this.#world = world
    this.#sites = sites
    this.#sleep = (ms) => sleep(sites[0].cluster.time, ms)
    this.#source = world.mode === 'passive' ? sites[0] : undefined
    this.#admit(sites[0])
  }

  /** Links the sites. The last site is left out if this run is going to add it later. */
  async link(): Promise<void> {
    for (const site of this.#sites.slice(1, this.#world.upheaval === 'add' ? -1 : undefined))
      await this.#add(site)
  }

  async applySiteChange(): Promise<void> {
    const world = this.#world
    const site = world.pick(this.#sites)
    const other = world.pick(this.#sites.filter((one) => one !== this.#source))
    switch (world.upheaval) {
      case 'none':
        return
      case 'restart':
        return this.#restart(site)
      case 'loss':
        return this.#lose(site, 'kept')
      case 'rebuild':
        await this.#lose(site, 'empty')
        world.witness.rebuilt(site.name)
        return this.#add(site)
      case 'add':
        world.count('sites added')
        for (const newcomer of this.#sites.filter(({ isMember }) => !isMember)) await this.#add(newcomer)
        return
      case 'remove':
        await this.#remove(other)
        await this.#sleep(world.between(0, 1500))
        return world.chance(0.5) ? this.#add(other) : undefined
      case 'promote':
        return this.#promote(other)
    }
  }

  /**
   * Restarts a site gracefully. Sometimes the site is then restarted again, or crashes and reloads the snapshots from
   * the first restart.
   */
  async #restart(site: Site): Promise<void> {
    const world = this.#world
    while (site.isTroubled) await this.#sleep(50)
    world.count('sites restarted', site.name)
    await site.restart()
    if (world.chance(0.6)) return
    await this.#sleep(world.between(0, 500))
    return world.hasFaults && world.chance(0.6)
      ? this.#lose(site, 'kept')
      : this.#restart(world.pick(this.#sites))
  }

  async #lose(site: Site, disk: 'kept' | 'empty'): Promise<void> {
    while (site.isTroubled) await this.#sleep(50)
    this.#world.count(disk === 'kept' ? 'sites lost' : 'sites rebuilt', site.name)
    if (disk === 'empty') this.#markAsRemoved(site)
    await site.lose(disk)
  }

  async #add(site: Site): Promise<void> {
    const { mode, witness, nowMs } = this.#world
    const begunMs = nowMs()
    const settings = {
      mode: mode === 'invalidate' ? mode : 'copy',
      source: this.#source?.name ?? '',
    } as const
    await this.#attempt(`adds ${site.name}`, (given) =>
      addSite(given(site), this.#members.map(given), { ...OPTIONS, ...settings }),
    )
    // Adding a site empties it. Tell the consistency checker that the entries which the site wrote while unlinked are
    // gone, since no other site has them.
    const addition = { site: site.name, what: 'the addition', isOrdered: false }
    witness.removed(
      addition,
      begunMs,
      (write) => write.site === site.name && write.begunMs >= site.aloneSinceMs,
    )
    this.#admit(site)
  }

  /** Removes a site. In half of the cases, the removed site is not informed and keeps sending. */
  async #remove(site: Site): Promise<void> {
    const isTold = this.#world.chance(0.5)
    this.#world.count('sites removed', `${site.name}, told: ${isTold}`)
    this.#markAsRemoved(site)
    const reached = isTold ? this.#sites : this.#members
    await this.#attempt(`removes ${site.name}`, (given) => removeSite(site.name, reached.map(given), OPTIONS))
  }

  async #promote(site: Site): Promise<void> {
    const former = this.#source
    if (former === undefined) throw new Error('all sites send')
    this.#world.count('promotions', site.name)
    former.sendsSinceMs = undefined
    this.#world.witness.promoted(site.name)
    await this.#attempt(`promotes ${site.name}`, (given) =>
      promoteSite(site.name, this.#sites.map(given), OPTIONS),
    )
    this.#source = site
    this.#admit(site)
  }

  get #members(): Site[] {
    return this.#sites.filter(({ isMember }) => isMember)
  }

  #admit(site: Site): void {
    site.isMember = true
    if (this.#source === undefined || this.#source === site) site.sendsSinceMs = this.#world.nowMs()
  }

  #markAsRemoved(site: Site): void {
    site.isMember = false
    site.sendsSinceMs = undefined
    site.aloneSinceMs = this.#world.nowMs()
  }

  /** Runs an admin procedure, and retries it after a failure. Every procedure is safe to repeat. */
  async #attempt(
    what: string,
    procedure: (given: (site: Site) => AdminSite) => Promise<unknown>,
  ): Promise<void> {
    const world = this.#world
    const { log } = world
    for (let attempt = 1; ; attempt++) {
      const opened: { close(): Promise<void> }[] = []
      const given = (site: Site): AdminSite => {
        const cache = site.connect(site.host('operator'))
        opened.push(cache)
        return { name: site.name, address: site.addresses.join(), admin: adminOf(site.cluster), cache }
      }
      try {
        log.say(`the operator ${what}`)
        world.changingUntilMs = Number.POSITIVE_INFINITY
        await procedure(given)
        world.changingUntilMs = world.nowMs() + 500
        return log.say('the operator is done')
      } catch (error) {
        if (attempt === ATTEMPTS_MAX) throw error
        log.say(`the operator gets ${String(error)}`)
        await this.#sleep(300)
      } finally {
        for (const cache of opened) void cache.close()
      }
    }
  }
}
