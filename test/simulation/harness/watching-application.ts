/**
 * Simulates an application that changes its own entries and watches the entries of all applications, by key and by
 * pattern. Occasionally it closes a watch and resumes from the watch's cursor.
 *
 * A watch must deliver each change that was acknowledged since the watch first began, exactly once and in order per
 * key. A watch may skip changes only if it reports the gap with a `missed` event.
 */

import type { Cache } from '../../../src/client/cache.ts'
import type { Change, Watch } from '../../../src/client/watches/watch.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { integerBetween, type SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import { EXPECTED_ERROR_CODES } from './application.ts'

const PATTERN = 'watched-*'
const KEYS = 2
const TRAILS_MAX = 3
/** The time within which a change must be delivered when there are no faults. */
const NOTIFICATION_MS_MAX = 30_000

interface Written {
  /** The number of this write, which increases with each write of the key. A set stores this number as its value. */
  readonly n: number
  readonly type: 'set' | 'delete'
  readonly beganMs: number
  /** The state of the call. `none` means that a delete found no entry. */
  outcome: 'open' | 'done' | 'none' | 'failed' | 'unknown'
}

/**
 * The changes that one application has received for one key or for the pattern. The history spans several watches, each
 * of which resumes from the cursor of the previous watch.
 */
interface WatchHistory {
  /** The watched key, or undefined for a watch on `PATTERN`. */
  readonly key: string | undefined
  readonly liveMs: number
  readonly received: ReceivedChange[]
  cursor: string
  watch: Watch | undefined
}

type ReceivedChange = { readonly type: Change['type']; readonly key: string; readonly n: number }

export class WatchWitness {
  readonly written: Map<string, Written[]> = new Map()
  readonly #nowMs: () => number

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs
  }

  get nowMs(): number {
    return this.#nowMs()
  }

  add(key: string, type: Written['type']): Written {
    const all = this.written.get(key) ?? []
    this.written.set(key, all)
    const one: Written = { n: all.length + 1, type, beganMs: this.nowMs, outcome: 'open' }
    all.push(one)
    return one
  }
}

export interface WatchingPorts {
  readonly name: string
  readonly cache: Cache
  readonly host: SimulatedHost
  readonly random: SeededRandom
  readonly witness: WatchWitness
  readonly thinkMaxMs: number
  violation(what: string): void
  readonly say: ((line: string) => void) | undefined
}

export class WatchingApplication {
  readonly #ports: WatchingPorts
  readonly #trails: WatchHistory[] = []
  /**
   * The number of received changes. `resumed` counts the watches that resumed from a cursor, and `missed` counts the
   * reports of missed changes.
   */
  received = 0
  resumed = 0
  missed = 0

  constructor(ports: WatchingPorts) {
    this.#ports = ports
  }

  async run(enough: () => boolean): Promise<void> {
    const { random, thinkMaxMs } = this.#ports
    while (!enough()) {
      await sleep(this.#ports.host, uniform(random) * thinkMaxMs)
      const dice = uniform(random)
      if (dice < 0.1) await this.#begin()
      else if (dice < 0.2) await this.#closeOrResumeWatch()
      else await this.#write(dice < 0.35 ? 'delete' : 'set')
    }
  }

  /** Resumes every closed watch. Call this once the cluster has healed. */
  async resumeAllWatches(): Promise<void> {
    for (const trail of this.#trails)
      for (let left = 10; trail.watch === undefined && left > 0; left--) await this.#resume(trail)
  }

  /**
   * Waits until the last writes have reached each watch, and compares the delivered changes with the writes. Call this
   * after `resumeAllWatches` and `writeLast` of all applications.
   */
  async finish(): Promise<void> {
    const { witness, violation, name } = this.#ports
    for (const trail of this.#trails) {
      const isThere = (): boolean =>
        [...witness.written].every(([key, all]) => {
          const last = all.findLast(({ type, outcome }) => type === 'set' && outcome === 'done')
          return (
            !concerns(trail, key) ||
            last === undefined ||
            trail.received.some((one) => one.key === key && one.n === last.n)
          )
        })
      for (let leftMs = NOTIFICATION_MS_MAX; !isThere() && leftMs > 0; leftMs -= 100)
        await sleep(this.#ports.host, 100)
      if (!isThere()) violation(`${name} is not told of the last change of ${trail.key ?? PATTERN}`)
      await trail.watch?.close()
      for (const [key, all] of witness.written) if (concerns(trail, key)) this.#check(trail, key, all)
    }
  }

  /** Sets each of this application's keys one last time. */
  async writeLast(): Promise<void> {
    for (let i = 0; i < KEYS; i++) {
      const key = this.#key(i)
      let isDone = false
      for (let left = 10; !isDone && left > 0; left--) isDone = await this.#change(key, 'set')
    }
  }

  /**
   * Checks the delivered changes of one key against its writes. The writes are ordered, because a single process makes
   * them and awaits each one. A write with an unknown outcome may have taken effect later, or never.
   */
  #check(trail: WatchHistory, key: string, all: readonly Written[]): void {
    const { name, violation } = this.#ports
    const what = `${name}, which watches ${trail.key ?? PATTERN},`
    const byNumber = new Map(all.map((one) => [one.n, one]))
    let newest = 0
    for (const one of trail.received) {
      if (one.type !== 'set' || one.key !== key) continue
      const written = byNumber.get(one.n)
      if (written === undefined || written.outcome === 'failed')
        violation(`${what} was told of ${key} = ${one.n}, which was not written`)
      if (written?.outcome !== 'done') continue
      if (one.n <= newest) violation(`${what} was told of ${key} = ${one.n} after ${newest}`)
      newest = one.n
    }
    for (const { n, type, beganMs, outcome } of all) {
      if (outcome !== 'done' || beganMs < trail.liveMs) continue
      const isKnown = (one: ReceivedChange): boolean =>
        one.key === key && one.type === 'set' && byNumber.get(one.n)?.outcome === 'done'
      const before = trail.received.findLastIndex((one) => isKnown(one) && one.n < n)
      const after = trail.received.findIndex((one) => isKnown(one) && one.n > n)
      const between = trail.received.slice(before + 1, after < 0 ? undefined : after)
      const isReceived = between.some(
        (one) => one.key === key && one.type === type && (type === 'delete' || one.n === n),
      )
      if (isReceived || trail.received.slice(before + 1).some((one) => one.type === 'missed')) continue
      violation(`${what} was not told of the ${type} ${n} of ${key} at ${beganMs.toFixed(1)} ms`)
    }
  }

  async #write(type: Written['type']): Promise<void> {
    await this.#change(this.#key(integerBetween(this.#ports.random, 0, KEYS - 1)), type)
  }

  #key(i: number): string {
    return `watched-${this.#ports.name}-${i}`
  }

  /** @returns whether the change was acknowledged */
  async #change(key: string, type: Written['type']): Promise<boolean> {
    const { cache, witness } = this.#ports
    const one = witness.add(key, type)
    return this.#attempt(
      `${type} ${one.n} of ${key}`,
      async () => {
        if (type === 'set') await cache.set(key, one.n)
        const isChange = type === 'set' || (await cache.delete(key))
        one.outcome = isChange ? 'done' : 'none'
      },
      ({ outcome }) => {
        // The client repeats a failed delete, so it may take effect whatever its error says.
        one.outcome = outcome === 'none' && type === 'set' ? 'failed' : 'unknown'
      },
    )
  }

  async #begin(): Promise<void> {
    const { cache, random, witness } = this.#ports
    const keys = [...witness.written.keys()]
    const key =
      uniform(random) < 0.5 ? keys[integerBetween(random, 0, Math.max(0, keys.length - 1))] : undefined
    if (this.#trails.length >= TRAILS_MAX) return
    await this.#attempt('watch', async () => {
      const watch = await cache.watch(key ?? { pattern: PATTERN })
      const trail: WatchHistory = { key, liveMs: witness.nowMs, received: [], cursor: watch.cursor, watch }
      this.#trails.push(trail)
      void this.#follow(trail, watch)
    })
  }

  /** Picks a random watch, and closes it if it is open or resumes it if it is closed. */
  async #closeOrResumeWatch(): Promise<void> {
    const { random } = this.#ports
    const trail = this.#trails[integerBetween(random, 0, Math.max(0, this.#trails.length - 1))]
    if (trail === undefined) return
    const { watch } = trail
    if (watch === undefined) {
      await this.#resume(trail)
      return
    }
    trail.watch = undefined
    await watch.close()
    // Yield before saving the cursor, so that `#follow` can record the changes that it has already read from the watch.
    await sleep(this.#ports.host, 0)
    trail.cursor = watch.cursor
  }

  async #resume(trail: WatchHistory): Promise<void> {
    await this.#attempt('watch again', async () => {
      const watch = await this.#ports.cache.watch(trail.key ?? { pattern: PATTERN }, { from: trail.cursor })
      trail.watch = watch
      this.resumed++
      void this.#follow(trail, watch)
    })
  }

  async #follow(trail: WatchHistory, watch: Watch): Promise<void> {
    for await (const change of watch) {
      const key = change.type === 'missed' ? '' : change.key
      const n = change.type === 'set' ? Number(change.value) : 0
      trail.received.push({ type: change.type, key, n })
      this.#ports.say?.(`${this.#ports.name} is told: ${change.type} ${key} ${n}`)
      if (change.type === 'missed') this.missed++
      else this.received++
    }
  }

  async #attempt(
    what: string,
    call: () => Promise<void>,
    failed?: (error: CacheError) => void,
  ): Promise<boolean> {
    const { name, say, violation } = this.#ports
    try {
      await call()
      return true
    } catch (error) {
      say?.(`${name}: ${what} -> ${String(error)}`)
      if (!(error instanceof CacheError && EXPECTED_ERROR_CODES.has(error.code)))
        violation(`${name}: ${what}: ${String(error)}`)
      else failed?.(error)
      return false
    }
  }
}

function concerns(trail: WatchHistory, key: string): boolean {
  return trail.key === undefined || trail.key === key
}
