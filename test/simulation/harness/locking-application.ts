/**
 * Simulates an application that uses locks. `LockWitness` tracks the holders across all applications and checks two
 * invariants. First, no two clients may believe at the same time that they hold the same lock. Second, each holder must
 * get a higher fencing token than the previous holder.
 *
 * Once everything works again, waiting clients must get a lock in the order in which their requests reached its
 * primary, unless that primary changes meanwhile.
 */

import type { Cache } from '../../../src/client/cache.ts'
import type { Lock } from '../../../src/client/locks/lock.ts'
import { CacheError, type ErrorCode } from '../../../src/kernel/errors.ts'
import { integerBetween, type SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import type { LockState } from './lock-state.ts'

const KEYS = ['lock-0', 'lock-1', 'lock-2']
/** The longest time to live that the application requests for a lock. */
export const LOCK_TTL_MS = 3000
/**
 * How long to wait for a lock after the cluster has healed. The wait is long because a partition grants no locks for 30
 * s after it has recovered from a data loss.
 */
const FREE_AGAIN_MS = 60_000
/** The minimum interval between the lock requests of two clients when the queue order is checked. */
const APART_MS = 500
/** The longest that a lock request may take to reach the primary. */
const ARRIVAL_MS_MAX = 10_000

const EXPECTED: ReadonlySet<ErrorCode> = new Set([
  'LOCK_TIMEOUT',
  'LOCK_LOST',
  'ABORTED',
  'TIMEOUT',
  'UNAVAILABLE',
  'NO_ROLE',
  'NOT_PRIMARY',
  'NOT_READY',
  'NOT_ENOUGH_REPLICAS',
  'STALE_EPOCH',
  'OVERLOADED',
  'OUTCOME_UNKNOWN',
])

interface Holder {
  readonly name: string
  readonly lock: Lock
}

export class LockWitness {
  readonly #holders = new Map<string, Set<Holder>>()
  readonly #newest = new Map<string, bigint>()
  readonly #violation: (what: string) => void

  constructor(violation: (what: string) => void) {
    this.#violation = violation
  }

  took(name: string, lock: Lock): Holder {
    const holder = { name, lock }
    const { key, fencingToken } = lock
    const newest = this.#newest.get(key) ?? 0n
    if (fencingToken <= newest)
      this.#violation(`${name} got ${key} with the token ${fencingToken}, after ${newest}`)
    else this.#newest.set(key, fencingToken)
    const holders = this.#holders.get(key)
    if (holders === undefined) this.#holders.set(key, new Set([holder]))
    else holders.add(holder)
    return holder
  }

  released(holder: Holder): void {
    this.#holders.get(holder.lock.key)?.delete(holder)
  }

  /**
   * Checks that no two clients hold the same lock. Call this after each event.
   * @param isDoubtful returns whether a machine was suspended, so that its clocks stopped
   */
  check(isDoubtful: () => boolean): void {
    for (const [key, holders] of this.#holders) {
      if (holders.size < 2) continue
      const held = [...holders].filter(({ lock }) => !lock.signal.aborted)
      if (held.length < 2 || isDoubtful()) continue
      this.#violation(`${held.map(({ name }) => name).join(' and ')} have ${key}`)
      holders.clear()
    }
  }
}

export interface LockingPorts {
  readonly name: string
  readonly cache: Cache
  readonly host: SimulatedHost
  readonly random: SeededRandom
  readonly witness: LockWitness
  readonly thinkMaxMs: number
  stateOf(key: string): LockState
  violation(what: string): void
  readonly say: ((line: string) => void) | undefined
}

export class LockingApplication {
  readonly #ports: LockingPorts
  /** The number of locks that this application acquired. `lost` counts the locks that it lost. */
  locks = 0
  lost = 0

  constructor(ports: LockingPorts) {
    this.#ports = ports
  }

  /** Makes random lock calls, two at a time, until `enough` returns true. */
  async run(enough: () => boolean): Promise<void> {
    const { random, thinkMaxMs } = this.#ports
    const lane = async (): Promise<void> => {
      while (!enough()) {
        await sleep(this.#ports.host, uniform(random) * thinkMaxMs)
        await this.#one()
      }
    }
    await Promise.all([lane(), lane()])
  }

  /**
   * Checks, after the cluster has healed, that each lock can be acquired and that waiting clients get it in the order
   * of their requests.
   */
  async finish(all: readonly LockingApplication[]): Promise<void> {
    const { violation } = this.#ports
    for (const key of KEYS) {
      try {
        // Repeat the check if the lock's primary moved during the check, because the clients then queue again at the
        // new primary. Such moves happen while partitions are still returning to their preferred nodes.
        let line = await this.#queueAllClients(key, all)
        for (let left = 20; line.hasMoved && left > 0; left--) line = await this.#queueAllClients(key, all)
        const isInOrder = line.order.length === all.length && line.order.every((one, at) => one === at)
        if (line.hasMoved || !isInOrder) violation(`${key} went to clients in the order ${line.order.join()}`)
      } catch (error) {
        violation(`${key} after all has healed: ${String(error)}`)
      }
    }
  }

  /**
   * Makes all applications request the lock, one after the other.
   * @returns the order in which they got the lock, and whether its primary moved meanwhile
   */
  async #queueAllClients(
    key: string,
    all: readonly LockingApplication[],
  ): Promise<{ readonly order: readonly number[]; readonly hasMoved: boolean }> {
    const { stateOf } = this.#ports
    const primaries = new Set([stateOf(key).primary])
    const first = await this.#ports.cache.lock(key, { waitTimeout: FREE_AGAIN_MS, timeout: 10_000 })
    const order: number[] = []
    const waiting: Promise<void>[] = []
    for (const [i, one] of all.entries()) {
      waiting.push(one.#queue(key, () => order.push(i)))
      // Wait until this request has reached the primary. The queue is ordered by arrival, so the next request could
      // otherwise overtake a slow one.
      for (let leftMs = ARRIVAL_MS_MAX; leftMs > 0; leftMs -= APART_MS) {
        await sleep(this.#ports.host, APART_MS)
        const { primary, waiting: arrived } = stateOf(key)
        primaries.add(primary)
        if (arrived + order.length > i) break
      }
    }
    await Promise.all([first.release({ timeout: 10_000 }), ...waiting])
    primaries.add(stateOf(key).primary)
    return { order, hasMoved: primaries.size > 1 }
  }

  async #queue(key: string, got: () => void): Promise<void> {
    const lock = await this.#ports.cache.lock(key, { waitTimeout: FREE_AGAIN_MS, timeout: 10_000 })
    got()
    await lock.release({ timeout: 10_000 })
  }

  async #one(): Promise<void> {
    const { cache, random, host } = this.#ports
    const key = KEYS[integerBetween(random, 0, KEYS.length - 1)] as string
    const ttl = `${integerBetween(random, 100, LOCK_TTL_MS)}ms`
    const waitTimeout = integerBetween(random, 0, 4000)
    const workMs = uniform(random) ** 3 * 4000
    const dice = uniform(random)
    if (dice < 0.4) {
      await this.#attempt(key, () =>
        cache.withLock(key, (lock) => this.#hold(lock, workMs), { ttl, waitTimeout }),
      )
      return
    }
    if (dice < 0.5) {
      const abort = new AbortController()
      host.after(uniform(random) * 1000, () => abort.abort())
      await this.#attempt(key, async () => {
        const lock = await cache.lock(key, { ttl, waitTimeout, signal: abort.signal })
        await this.#use(lock, workMs)
      })
      return
    }
    await this.#attempt(key, async () => {
      const lock =
        dice < 0.7 ? await cache.tryLock(key, { ttl }) : await cache.lock(key, { ttl, waitTimeout })
      if (lock !== undefined) await this.#use(lock, workMs)
    })
  }

  /** Holds the lock for `workMs` and extends it occasionally. Sometimes the lock is deliberately not released. */
  async #use(lock: Lock, workMs: number): Promise<void> {
    const { random } = this.#ports
    const isForgotten = uniform(random) < 0.15
    const holder = this.#took(lock)
    for (let left = workMs; left > 0 && !lock.signal.aborted; left -= 300) {
      await sleep(this.#ports.host, Math.min(300, left))
      if (uniform(random) < 0.5 && !lock.signal.aborted) await lock.extend().catch(() => {})
    }
    if (isForgotten) return
    this.#ended(holder)
    await lock.release()
  }

  async #hold(lock: Lock, workMs: number): Promise<void> {
    const holder = this.#took(lock)
    await sleep(this.#ports.host, workMs)
    this.#ended(holder)
  }

  #took(lock: Lock): Holder {
    const { name, witness, say } = this.#ports
    this.locks++
    say?.(`${name} has ${lock.key} (${lock.fencingToken})`)
    return witness.took(name, lock)
  }

  #ended(holder: Holder): void {
    const { name, witness, say } = this.#ports
    const isLost = holder.lock.signal.aborted
    if (isLost) this.lost++
    say?.(`${name} ${isLost ? 'lost' : 'releases'} ${holder.lock.key}`)
    witness.released(holder)
  }

  async #attempt(key: string, call: () => Promise<void>): Promise<void> {
    const { name, violation, say } = this.#ports
    try {
      await call()
    } catch (error) {
      say?.(`${name} ${key} -> ${String(error)}`)
      if (error instanceof CacheError && EXPECTED.has(error.code)) return
      violation(`${name} ${key} ended ${error instanceof Error ? error.stack : String(error)}`)
    }
  }
}
