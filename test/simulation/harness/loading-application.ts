/**
 * An application that loads entries with `getOrSet`, from a database that all share, and changes them: it deletes, sets,
 * clears, and invalidates tags. Whatever it reads must be at least as new as the last change that was acknowledged before.
 * That includes the results of loads that store nothing, because they find no row, skip the cache, throw, or return a
 * value that cannot be stored.
 */

import type { Cache } from '../../../src/client/cache.ts'
import type { GetOrSetOptions, Loader } from '../../../src/client/loading/load-options.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { integerBetween, type SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/sleep.ts'
import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import { EXPECTED } from './application.ts'
import type { ChangeWitness } from './change-witness.ts'

export interface LoadingPorts {
  readonly name: string
  readonly cache: Cache
  readonly host: SimulatedHost
  readonly random: SeededRandom
  readonly witness: ChangeWitness
  readonly timeoutMs: number
  readonly thinkMaxMs: number
  /** Whether the key's partition started over with less than was acknowledged. */
  isLost(key: string): boolean
  /** Whether a lease may have outlasted its time: a machine was suspended with its clocks. */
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
/** So many entries of one partition that invalidated ones are not all removed at once. */
const CROWD = Array.from({ length: 50 }, (_, i) => `{load-0}:${i}`)
/** All of them, to the witness. */
const CROWDED = 'crowd'
/** No entry carries it; some reads name it. */
const PAGE = 'page'
/** A failed query. Its `cause` is a value of the witness, which tells when the query ran. */
class DatabaseError extends Error {}
const ANSWER_DELAY_MAX_MS = 40
const LOAD_MAX_MS = 300
/** A call may end this much later than it should. */
const LATE_MS = 100

export class LoadingApplication {
  readonly #ports: LoadingPorts
  /** When each own load has ended, by its value, or by its key if it found nothing. */
  readonly #loadEnds = new Map<unknown, number>()
  readonly #races: Promise<void>[] = []
  #isRunning = false
  loads = 0
  changes = 0

  constructor(ports: LoadingPorts) {
    this.#ports = ports
    // The failures of loaders are intended, and would otherwise become warnings.
    ports.cache.on('loaderError', () => {})
  }

  /** Operates until `enough` says so, with two calls at a time. */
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

  /** Reads the entry until that works. */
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

  /** Several calls for one entry at the same time. @param read called by each load */
  rush(key: string, read: () => number): Promise<unknown[]> {
    const { cache } = this.#ports
    const load = async (): Promise<unknown> => {
      const value = read()
      await sleep(this.#ports.host, 200)
      return value
    }
    // A client that gets no answer in time loads without the cluster, and some messages are slow.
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
      const isOver = await this.#change('set', [key], () => cache.set(key, value, this.#life(key)))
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
      const results = await cache.mset(CROWD.map((key) => [key, value, options] as const))
      if ([...results.values()].every((result) => !(result instanceof CacheError))) witness.settled(value)
    })
  }

  /** An entry is absent to it that a change has hidden. */
  async #touch(key: string, call: () => Promise<boolean>): Promise<void> {
    const { name, witness, isLost, violation } = this.#ports
    const oldestMs = witness.oldestMs(key, false)
    await this.#attempt('touch', async () => {
      if ((await call()) && !witness.mayExist(key, oldestMs) && !isLost(key))
        violation(
          `${name} touched ${key}, whose values are all older than a change at ${oldestMs.toFixed(1)}`,
        )
    })
  }

  /** If there is an entry, the answer shows it. */
  async #setIfAbsent(key: string): Promise<void> {
    const { cache, witness, timeoutMs } = this.#ports
    const value = witness.given(key)
    const beganMs = witness.nowMs
    const call = async (): Promise<unknown> => {
      const result = await cache.set(key, value, { ...this.#life(key), when: 'absent' })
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
      ...this.#life(key),
      hardTimeout: hardMs,
      graceBackoff: integerBetween(random, 1, 500),
      ...(uniform(random) < 0.3 ? { refreshAhead: 0.5 } : {}),
      ...(uniform(random) < 0.3 ? { softTimeout: 50 } : {}),
    }
    const call = (): Promise<unknown> =>
      cache.getOrSet(key, this.#loader(key), options).then(
        (result) =>
          typeof result === 'object' && result !== null && 'value' in result ? result.value : result,
        (error) => (error instanceof DatabaseError ? error.cause : Promise.reject(error)),
      )
    const limitMs = hardMs + timeoutMs
    await this.#checked([key], 'getOrSet', options.grace !== undefined, false, call, limitMs)
  }

  #loader(key: string): Loader<unknown> {
    const { random, witness, host } = this.#ports
    return async (context) => {
      this.loads++
      // Which tags an entry has is often known only once it is loaded.
      context.set({ tags: TAGS.get(key) ?? [] })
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
      context.skip()
      return value
    }
  }

  /**
   * Runs while the node confirms the end of a load that stored nothing. Another client deletes the key and begins to
   * load it, and then this client asks for the key again.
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
   * @param names the key, and further tags that the call names
   * @param isAlwaysCurrent whether the answer relies on no clock
   */
  async #checked(
    names: readonly string[],
    what: string,
    acceptsStale: boolean,
    isAlwaysCurrent: boolean,
    call: () => Promise<unknown>,
    limitMs: number,
  ): Promise<void> {
    const { name, witness, host, isLost, areLeasesDoubtful, violation } = this.#ports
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
        this.#isSharedAlone(value ?? key, startedMs) ||
        isLost(key === CROWDED ? (CROWD[0] as string) : key) ||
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
   * Whether the call shared a load that was running when it began, because no node answered. Then nobody could tell this
   * process of changes since that load began.
   */
  #isSharedAlone(value: unknown, startedMs: number): boolean {
    const endedMs = this.#loadEnds.get(value)
    return endedMs !== undefined && endedMs >= startedMs && this.#ports.cache.status !== 'connected'
  }

  /** @returns whether nothing of it is under way any more */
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
    if (error instanceof CacheError && EXPECTED.has(error.code)) return error
    const description = error instanceof Error ? error.stack : String(error)
    this.#ports.violation(`${this.#ports.name} ${what} ended ${description}`)
    return undefined
  }

  /** How an entry is stored: so briefly that some expire in a run. */
  #life(key: string): { readonly ttl: number; readonly grace?: number; readonly tags: readonly string[] } {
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
