/**
 * Checks the sites once the faults have ended: their values agree, they send only heartbeats, and new changes are
 * replicated again.
 */

import type { Entry } from '../../../src/client/operations/entry.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import type { Application } from './application.ts'
import type { Site } from './site.ts'
import type { Synchronizers } from './synchronizers.ts'
import type { Value } from './witness.ts'
import { REGION_TTL_MS, type World } from './world.ts'

export interface Member {
  readonly site: Site
  readonly application: Application
  readonly synchronizers: Synchronizers
}

/**
 * The time allowed for the sites to catch up. It is long because a process must hold a lock to send its site's changes,
 * and no lock is granted for 30 s after a data loss.
 */
const SETTLING_MS_MAX = 75_000
const QUIET_MS = 1500
/**
 * How many messages an idle site may send to each other site in `QUIET_MS`. This covers its heartbeats and its answers
 * to the other sites' heartbeats.
 */
const QUIET_MESSAGES_MAX = 8
const ARRIVAL_MS_MAX = 3000

export class FinalChecks {
  readonly #world: World
  readonly #members: readonly Member[]
  readonly #senders: readonly Member[]
  readonly #sleep: (ms: number) => Promise<void>

  constructor(world: World, members: readonly [Member, ...Member[]]) {
    this.#world = world
    this.#members = members
    this.#senders = members.filter(({ site }) => site.sendsSinceMs !== undefined)
    this.#sleep = (ms) => sleep(members[0].site.cluster.time, ms)
  }

  /**
   * Waits until every site has caught up with the last write, judging by the lag that the site reports. If a site
   * reports too small a lag, the later checks fail.
   */
  async settle(): Promise<void> {
    const { nowMs, skewMs } = this.#world
    const startMs = nowMs()
    const problem = async ({ site, synchronizers }: Member): Promise<string | undefined> => {
      const askedMs = nowMs()
      const status = await synchronizers.status().catch(() => undefined)
      if (!this.#members.every((one) => one.synchronizers.isIdle)) return 'a copy or a resolver does not end'
      if (this.#members.length === 1 && status?.isActive) return `${site.name} sends, although it is alone`
      const lastMs = Math.max(startMs, ...this.#members.map((one) => one.synchronizers.lastWriteMs))
      for (const { name } of this.#senders.map((one) => one.site).filter((one) => one !== site)) {
        const link = status?.incoming.find((one) => one.site === name)
        if (link?.silentMs === undefined || askedMs - link.lagMs - skewMs <= lastMs)
          return `${site.name} lags behind ${name}: ${JSON.stringify(link)}`
      }
      return undefined
    }
    // Require two clean checks in a row, because a conflict may still be on its way from a node to the synchronizer.
    for (let calm = 0; calm < 2;) {
      await this.#sleep(250)
      const found = (await Promise.all(this.#members.map(problem))).find((one) => one !== undefined)
      calm = found === undefined ? calm + 1 : 0
      if (found !== undefined && nowMs() - startMs > SETTLING_MS_MAX)
        throw new Error(`the sites never come to rest: ${found}`)
    }
    // Wait until the clients have reconnected. After a restart, a client fails all calls until its next connection
    // attempt.
    for (const { cache, near } of this.#members.map(({ application }) => application))
      for (const client of near === undefined ? [cache] : [cache, near])
        await this.#until('a client does not reconnect', () =>
          client.has('none').then(
            () => true,
            () => false,
          ),
        )
  }

  /**
   * Checks that all sites hold the same value or no value for each key. In modes that do not replicate loads, each site
   * may have its own loaded value.
   */
  async checkAgreement(): Promise<void> {
    const world = this.#world
    const { keys, witness, mode } = world
    const names = this.#members.map(({ site }) => site.name)
    witness.atRest(names, keys)
    await this.#sleep(1)
    const answers = await Promise.all(this.#members.map(({ application }) => application.read(keys)))
    for (const [i, key] of keys.entries()) {
      const writes = answers.map((values) => values[i] && witness.writeOf(values[i]))
      const shared = writes.filter((write) => write !== undefined && (mode === 'active' || write.isSent))
      if (new Set(shared).size > 1)
        world.log.violation(`at rest ${names} hold ${writes.map((write) => write?.id ?? '-')} for ${key}`)
      if (shared.length === names.length) world.tally('values in all sites at rest')
    }
  }

  async checkQuiet(): Promise<void> {
    const world = this.#world
    const look = () =>
      Promise.all(
        this.#members.map(async ({ synchronizers }) => {
          const { incoming = [] } = (await synchronizers.status()) ?? {}
          const sum = (field: 'imported' | 'gaps'): number =>
            incoming.reduce((all, one) => all + one[field], 0)
          return { imported: sum('imported'), gaps: sum('gaps'), messages: synchronizers.sent }
        }),
      )
    const before = await look()
    await this.#sleep(QUIET_MS)
    for (const [i, after] of (await look()).entries()) {
      const { imported = 0, gaps = 0, messages = 0 } = before[i] ?? {}
      const name = this.#members[i]?.site.name
      world.tally('gaps', gaps)
      if (!world.hasFaults && !world.isResumptionCut && gaps > 0)
        world.log.violation(`${name} had a gap without any fault`)
      if (after.imported > imported || after.gaps > gaps)
        world.log.violation(`at rest ${name} still imports changes`)
      if (after.messages - messages > QUIET_MESSAGES_MAX * (this.#members.length - 1))
        world.log.violation(`at rest ${name} sends ${after.messages - messages} messages in ${QUIET_MS} ms`)
    }
    for (const { application } of this.#members)
      if (application.near !== undefined)
        await Promise.all(world.keys.map((key) => application.readNear(key)))
  }

  /** Checks that new changes reach all sites. Without this check, sites that simply drop every entry would pass. */
  async checkReplicationWorks(): Promise<void> {
    const sender = this.#world.pick(this.#senders)
    for (const { synchronizers } of this.#members) synchronizers.resolves = false
    if (this.#world.mode === 'invalidate') return this.#useInvalidations(sender)
    await Promise.all([
      this.#useCopies(sender),
      this.#world.mode === 'active' && this.#senders.length > 1 && this.#useConflicts(),
    ])
  }

  async #useCopies({ application }: Member): Promise<void> {
    const key = '{a}:new'
    const { id } = await application.set(key, 50_000, ['new'])
    await this.#everywhere(
      'an undisputed set',
      key,
      (entry) => entry?.value.id === id && entry.tags[0] === 'new',
    )
    await application.expire(key, 90_000)
    const leastMs = 80_000 - this.#world.skewMs
    await this.#everywhere('a later expiry', key, (entry) => (entry?.ttlRemaining ?? 0) > leastMs)
    await application.invalidateTag('new')
    await this.#everywhere('the invalidation of a tag', key, (entry) => entry === undefined)
  }

  async #useConflicts(): Promise<void> {
    const key = '{b}:disputed'
    const conflictCount = (): number =>
      this.#members.flatMap(({ synchronizers }) => synchronizers.conflicts).filter((one) => one === key)
        .length
    const rivals = this.#senders.slice(0, 2)
    const writes = await Promise.all(rivals.map(({ application }) => application.set(key, REGION_TTL_MS, [])))
    await this.#until('two sets at once end in different values', async () => {
      const values = await Promise.all(this.#members.map(({ application }) => application.read([key])))
      return values.every(([value]) => value !== undefined && value.id === values[0]?.[0]?.id)
    })
    // Expect a conflict only if both sets were fast. A slow set may have been applied after the other set had arrived.
    if (writes.every(({ begunMs, storedMs }) => storedMs - begunMs < 4))
      await this.#until('two sets at once raise no conflict', async () => conflictCount() > 0)
    if (conflictCount() > 1) this.#world.log.violation(`two sets at once raise ${conflictCount()} conflicts`)
  }

  async #useInvalidations({ application }: Member): Promise<void> {
    const [stays, set, tagged] = ['{a}:stays', '{a}:set', '{a}:tagged']
    const load = ({ cache }: Application, key: string) =>
      cache.getOrSet(key, () => ({ id: -1 }), { ttl: REGION_TTL_MS, tags: key })
    const others = this.#members.map((one) => one.application).filter((one) => one !== application)
    await Promise.all(others.flatMap((one) => [stays, set, tagged].map((key) => load(one, key))))
    await load(application, stays)
    const { id } = await application.set(set, REGION_TTL_MS, [])
    // Invalidate a tag that only the entries in the other sites have.
    await application.invalidateTag(tagged)
    await this.#everywhere('a set', set, (entry) => entry === undefined || entry.value.id === id)
    await this.#everywhere('the invalidation of a tag', tagged, (entry) => entry === undefined)
    await this.#everywhere('a load', stays, (entry) => entry !== undefined)
  }

  #everywhere(what: string, key: string, holds: (entry: Entry<Value> | undefined) => boolean): Promise<void> {
    return this.#until(`${what} does not show in all sites after the faults`, async () =>
      (await Promise.all(this.#members.map(({ application }) => application.cache.getEntry(key)))).every(
        holds,
      ),
    )
  }

  async #until(failure: string, holds: () => Promise<boolean>): Promise<void> {
    for (let waitedMs = 0; !(await holds()); waitedMs += 60) {
      if (waitedMs > ARRIVAL_MS_MAX) throw new Error(failure)
      await this.#sleep(60)
    }
  }
}
