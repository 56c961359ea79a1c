/**
 * Simulates an application that loads entries with `getOrSet` and `getOrSetMany` from a shared database. The
 * application also deletes, sets and clears the entries, and invalidates their tags.
 *
 * Every value that the application reads must be at least as new as the last change that was acknowledged before the
 * read. This also applies if a load caches nothing, which happens when the loader finds no row, skips the cache,
 * throws, or returns a value that cannot be stored.
 *
 * When the cluster has recovered, all these applications ask for one missing entry at the same time, which must be
 * loaded once.
 */

import type { Cache } from '../../../src/client/cache.ts'
import type { GetOrSetOptions, LoaderContext } from '../../../src/client/loading/load-options.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { integerBetween, type SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import { EXPECTED_ERROR_CODES } from './application.ts'
import type { ChangeWitness } from './change-witness.ts'

export interface LoadingPorts {
  readonly name: string
  readonly cache: Cache
  readonly host: SimulatedHost
  readonly random: SeededRandom
  readonly witness: ChangeWitness
  readonly timeoutMs: number
  readonly thinkMaxMs: number
  /** Returns whether a lease may have lasted too long, because a machine was suspended and its clocks stopped. */
  areLeasesDoubtful(): boolean
  /** All loading applications of the run, including this one. */
  readonly applications: readonly LoadingApplication[]
  /** Delays everything that the nodes send to this client. 0 ends the delay. */
  delayAnswers(extraMs: number): void
  violation(what: string): void
  readonly say: ((line: string) => void) | undefined
}

/** The keys that are loaded, with the tags of their entries. */
export const TAGS: ReadonlyMap<string, readonly string[]> = new Map([
  ['load-0', ['all', 'even']],
  ['load-1', ['all', 'odd']],
  ['load-2', ['all', 'even']],
])
const KEYS = [...TAGS.keys()]
/**
 * Keys that all belong to one partition. There are so many that a node cannot remove their entries in a single step
 * after an invalidation.
 */
const CROWD = Array.from({ length: 50 }, (_, i) => `{load-0}:${i}`)
/** The name under which the stale-read checker (`ChangeWitness`) tracks all keys in `CROWD` as if they were one key. */
const CROWDED = 'crowd'
/** A tag that no entry has, but that some reads pass in their `tags` option. */
const PAGE = 'page'
/**
 * The error of a failed database query. Its `cause` is the unique value that the query would have returned. The
 * stale-read checks use that value to look up when the query ran.
 */
class DatabaseError extends Error {}
const ANSWER_DELAY_MAX_MS = 40
const LOAD_MAX_MS = 300
/** The maximum time by which a call may overrun its time limit. */
const LATE_MS = 100

export class LoadingApplication {
  readonly #ports: LoadingPorts
  /**
   * The end time of each load of this application, keyed by the loaded value, or by the cache key if the load found
   * nothing.
   */
  readonly #loadEnds = new Map<unknown, number>()
  readonly #races: Promise<void>[] = []
  #isRunning = false
  loads = 0
  changes = 0

  constructor(ports: LoadingPorts) {
    this.#ports = ports
    // Ignore loader errors. They are intentional, and would become warnings without a listener.
    ports.cache.on('loaderError', () => {})
  }

  /** Makes random calls, two at a time, until `enough` returns true. */
  async run(enough: () => boolean): Promise<void> {
    const { random, thinkMaxMs, applications, delayAnswers } = this.#ports
    const lane = async (): Promise<void> => {
      while (!enough()) {
        await sleep(this.#ports.host, (uniform(random) * thinkMaxMs) / 2)
        await this.#one()
      }
    }
    if (this === applications[0]) delayAnswers(uniform(random) * ANSWER_DELAY_MAX_MS)
    this.#isRunning = true
    await Promise.all([lane(), lane()])
    this.#isRunning = false
    await Promise.all(this.#races)
    delayAnswers(0)
  }

  /** Retries a read of the key until the read succeeds. */
  async waitFor(key: string): Promise<void> {
    for (let left = 40; left > 0; left--) {
      const isAnswered = await this.#ports.cache.get(key, { read: 'linearizable' }).then(
        () => true,
        () => false,
      )
      if (isAnswered) return
      await sleep(this.#ports.host, 250)
    }
  }

  /**
   * Makes several concurrent `getOrSet` calls for one key.
   * @param read supplies the value of each load
   */
  loadConcurrently(key: string, read: () => number): Promise<unknown[]> {
    const { cache } = this.#ports
    const load = async (): Promise<unknown> => {
      const value = read()
      await sleep(this.#ports.host, 200)
      return value
    }
    // Use long timeouts, because some messages are slow. A client that timed out waiting for the cluster would run its
    // own loader and cause an extra load.
    const options = { ttl: 60_000, timeout: 10_000, cacheTimeout: 10_000 }
    return Promise.all([1, 2, 3].map(() => cache.getOrSet(key, load, options)))
  }

  async #one(): Promise<void> {
    const { cache, random, witness } = this.#ports
    const key = KEYS[integerBetween(random, 0, KEYS.length - 1)] as string
    const dice = uniform(random)
    if (dice < 0.5) {
      await this.#load(key)
    } else if (dice < 0.65) {
      await this.#read(key)
    } else if (dice < 0.68) {
      const ttl = integerBetween(random, 100, 4000)
      await this.#touch(key, () => (dice < 0.66 ? cache.touch(key) : cache.expire(key, ttl)))
    } else if (dice < 0.69) {
      await this.#crowd()
    } else if (dice < 0.72) {
      await this.#setIfAbsent(key)
    } else if (dice < 0.8) {
      const mode = uniform(random) < 0.3 ? 'stale' : 'delete'
      await this.#change(`delete (${mode})`, [key], () => cache.delete(key, { mode }), mode === 'stale')
    } else if (dice < 0.83) {
      await this.#change('atomic delete', [key], () => cache.atomic().delete(key).execute())
    } else if (dice < 0.87) {
      const value = witness.given(key)
      const isOver = await this.#change('set', [key], () =>
        cache.set(key, value, this.#randomEntryOptions(key)),
      )
      if (isOver) witness.settled(value)
    } else if (dice < 0.96) {
      await this.#invalidate()
    } else if (dice < 0.97) {
      await this.#change('cascade', [key], () => cache.invalidate('cascade', key))
    } else if (dice < 0.98) {
      await this.#change('pattern', KEYS, () => cache.invalidate('pattern', 'load-?'))
    } else {
      await this.#change('clear', [...KEYS, CROWDED], () => cache.clear())
    }
  }

  async #invalidate(): Promise<void> {
    const { cache, random } = this.#ports
    const tag = ['all', 'odd', 'even', PAGE][integerBetween(random, 0, 3)] as string
    const keys = tag === PAGE ? [PAGE] : KEYS.filter((key) => TAGS.get(key)?.includes(tag))
    if (tag === 'all') keys.push(CROWDED)
    const mode = uniform(random) < 0.3 ? 'stale' : 'delete'
    const call = (): Promise<void> => cache.invalidateTags(tag, { mode })
    await this.#change(`invalidate ${tag} (${mode})`, keys, call, mode === 'stale')
  }

  /** Stores many entries that carry one tag, or reads them. */
  async #crowd(): Promise<void> {
    const { cache, random, witness, timeoutMs } = this.#ports
    if (uniform(random) < 0.5) {
      const oldestMs = witness.oldestMs(CROWDED, false)
      const call = async (): Promise<unknown> => {
        const values = await cache.mget(CROWD, { read: 'linearizable' })
        return values.find((value) => witness.complaint(CROWDED, value, oldestMs) !== undefined)
      }
      await this.#checked([CROWDED], 'mget', false, true, call, timeoutMs)
      return
    }
    const value = witness.given(CROWDED)
    const options = { ttl: 10_000, tags: 'all' }
    await this.#attempt('mset', async () => {
      await cache.mset(CROWD.map((key) => [key, value, options] as const))
      witness.settled(value)
    })
  }

  /**
   * Runs a `touch` or `expire` call, and checks that the call does not find an entry that was already deleted or
   * invalidated.
   */
  async #touch(key: string, call: () => Promise<boolean>): Promise<void> {
    const { name, witness, violation } = this.#ports
    const oldestMs = witness.oldestMs(key, false)
    await this.#attempt('touch', async () => {
      if ((await call()) && !witness.mayExist(key, oldestMs))
        violation(
          `${name} touched ${key}, whose values are all older than a change at ${oldestMs.toFixed(1)}`,
        )
    })
  }

  /** Sets the key if it is absent. If an entry exists, the result contains its value, which is checked like a read. */
  async #setIfAbsent(key: string): Promise<void> {
    const { cache, witness, timeoutMs } = this.#ports
    const value = witness.given(key)
    const beganMs = witness.nowMs
    const call = async (): Promise<unknown> => {
      const result = await cache.set(key, value, { ...this.#randomEntryOptions(key), when: 'absent' })
      if (!result.ok) return result.current?.value
      witness.changed([key], beganMs)
      witness.settled(value)
      return value
    }
    await this.#checked([key], 'set if absent', false, true, call, timeoutMs)
  }

  async #load(key: string): Promise<void> {
    const { cache, random, timeoutMs } = this.#ports
    const hardMs = integerBetween(random, LOAD_MAX_MS + 50, 1500)
    const options: GetOrSetOptions = {
      ...this.#randomEntryOptions(key),
      hardTimeout: hardMs,
      graceBackoff: integerBetween(random, 1, 500),
      ...(uniform(random) < 0.3 ? { refreshAhead: 0.5 } : {}),
      ...(uniform(random) < 0.3 ? { softTimeout: 50 } : {}),
    }
    const load = this.#loader(key)
    const loadMany = async (): Promise<unknown> =>
      (await cache.getOrSetMany([key], async () => [await load()], options))[0]
    const call = (): Promise<unknown> =>
      (uniform(random) < 0.2 ? loadMany() : cache.getOrSet(key, load, options)).then(
        (result) =>
          typeof result === 'object' && result !== null && 'value' in result ? result.value : result,
        (error) => (error instanceof DatabaseError ? error.cause : Promise.reject(error)),
      )
    const limitMs = hardMs + timeoutMs
    await this.#checked([key], 'getOrSet', options.grace !== undefined, false, call, limitMs)
  }

  /** Returns a loader for one key. It gets no context if it runs for `getOrSetMany`. */
  #loader(key: string): (context?: LoaderContext) => Promise<unknown> {
    const { random, witness, host } = this.#ports
    return async (context) => {
      this.loads++
      // Set the tags inside the loader, because real applications often know an entry's tags only after loading it.
      context?.set({ tags: TAGS.get(key) ?? [] })
      const [before, after, luck] = [uniform(random) ** 2, uniform(random) ** 2, uniform(random)]
      await sleep(this.#ports.host, (before * LOAD_MAX_MS) / 2)
      const value = luck < 0.08 ? undefined : witness.loaded(key)
      if (value === undefined) witness.foundNothing(key)
      await sleep(this.#ports.host, (after * LOAD_MAX_MS) / 2)
      this.#loadEnds.set(value ?? key, host.monotonicMs())
      if (luck >= 0.26) return value
      if (this.#isRunning && uniform(random) < 0.5) this.#races.push(this.#raceConfirmation(key))
      if (value === undefined) return undefined
      if (luck < 0.14) throw new DatabaseError('the database is down', { cause: value })
      if (luck < 0.2) return { value, unstorable: () => {} }
      context?.skip()
      return value
    }
  }

  /**
   * Provokes a race after this client has finished a load without caching a value:
   *
   * 1. This client waits for the node to acknowledge that the load has ended.
   * 2. Meanwhile, another client deletes the key and starts a new load.
   * 3. This client requests the key again.
   */
  async #raceConfirmation(key: string): Promise<void> {
    const { applications, host, random } = this.#ports
    const other = applications.findLast((application) => application !== this) ?? this
    await sleep(host, uniform(random) * 5)
    await other.#change('delete', [key], () => other.#ports.cache.delete(key))
    await Promise.all([other.#load(key), sleep(host, uniform(random) * 5).then(() => this.#load(key))])
  }

  async #read(key: string): Promise<void> {
    const { cache, random, timeoutMs } = this.#ports
    const read = uniform(random) < 0.5 ? 'linearizable' : 'majority'
    const allowStale = uniform(random) < 0.3
    const tags = uniform(random) < 0.4 ? [PAGE] : []
    const call = (): Promise<unknown> => cache.get(key, { read, allowStale, tags })
    await this.#checked([key, ...tags], read, allowStale, read === 'linearizable', call, timeoutMs)
  }

  /**
   * Makes a reading call, and reports a violation if its result is outdated or if it takes longer than `limitMs`.
   * @param names the key, followed by any extra tags that the call passes
   * @param isAlwaysCurrent whether the result must be up to date even if a machine was suspended and its clocks stopped
   */
  async #checked(
    names: readonly string[],
    what: string,
    acceptsStale: boolean,
    isAlwaysCurrent: boolean,
    call: () => Promise<unknown>,
    limitMs: number,
  ): Promise<void> {
    const { name, witness, host, areLeasesDoubtful, violation } = this.#ports
    const key = names[0] as string
    const oldestMs = Math.max(...names.map((name) => witness.oldestMs(name, acceptsStale)))
    const startedMs = host.monotonicMs()
    try {
      const value = await call()
      this.#trace(`${what} ${key} -> ${String(value)}`, startedMs)
      const complaint =
        what === 'getOrSet' && value === undefined
          ? witness.absenceComplaint(key, oldestMs)
          : witness.complaint(key, value, oldestMs)
      if (
        complaint === undefined ||
        this.#joinedLoadWhileDisconnected(value ?? key, startedMs) ||
        (!isAlwaysCurrent && areLeasesDoubtful())
      )
        return
      violation(`${name} ${what}: ${complaint}`)
    } catch (error) {
      this.#failed(what, error)
      this.#trace(`${what} ${key} -> ${String(error)}`, startedMs)
    } finally {
      const tookMs = host.monotonicMs() - startedMs
      if (tookMs > limitMs + LATE_MS)
        violation(`${name} ${what} ${key} took ${Math.round(tookMs)} ms; its limit is ${limitMs} ms`)
    }
  }

  /**
   * Returns whether the call joined an already running load while no node was reachable. In that case, the client could
   * not learn of the changes made since that load began.
   */
  #joinedLoadWhileDisconnected(value: unknown, startedMs: number): boolean {
    const endedMs = this.#loadEnds.get(value)
    return endedMs !== undefined && endedMs >= startedMs && this.#ports.cache.status !== 'connected'
  }

  /**
   * Makes a call that changes `keys`, and records the change once it is acknowledged.
   * @returns true if the call certainly succeeded or certainly failed, and false if it may still take effect
   */
  async #change(
    what: string,
    keys: readonly string[],
    call: () => Promise<unknown>,
    leavesStale = false,
  ): Promise<boolean> {
    const { witness, host } = this.#ports
    const startedMs = host.monotonicMs()
    const beganMs = witness.nowMs
    try {
      await call()
      witness.changed(keys, beganMs, leavesStale)
      this.changes++
      this.#trace(`${what} ${keys.join()}`, startedMs)
      return true
    } catch (error) {
      this.#trace(`${what} ${keys.join()} -> ${String(error)}`, startedMs)
      return this.#failed(what, error)?.outcome === 'none'
    }
  }

  async #attempt(what: string, call: () => Promise<unknown>): Promise<void> {
    try {
      await call()
    } catch (error) {
      this.#failed(what, error)
    }
  }

  #failed(what: string, error: unknown): CacheError | undefined {
    if (error instanceof CacheError && EXPECTED_ERROR_CODES.has(error.code)) return error
    const description = error instanceof Error ? error.stack : String(error)
    this.#ports.violation(`${this.#ports.name} ${what} ended ${description}`)
    return undefined
  }

  /**
   * Returns random options for storing an entry. The time to live is short enough that some entries expire during a
   * run.
   */
  #randomEntryOptions(key: string): {
    readonly ttl: number
    readonly grace?: number
    readonly tags: readonly string[]
  } {
    const { random } = this.#ports
    const ttl = integerBetween(random, 100, 4000)
    const tags = TAGS.get(key) ?? []
    return uniform(random) < 0.5 ? { ttl, tags } : { ttl, tags, grace: integerBetween(random, 100, 5000) }
  }

  #trace(what: string, startedMs: number): void {
    const { name, host, say } = this.#ports
    say?.(`${name} ${what} (${(host.monotonicMs() - startedMs).toFixed(1)} ms)`)
  }
}
