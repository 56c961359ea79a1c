/**
 * Simulates an application with a near cache. The application reads the entries that other applications load and
 * change, and changes some itself. A value from its near cache may be outdated by at most `maxStaleness`, and must
 * never be older than the application's own last change.
 */

import type { Cache } from '../../../src/client/cache.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { integerBetween, type SeededRandom, uniform } from '../../../src/kernel/random.ts'
import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import { EXPECTED_ERROR_CODES } from './application.ts'
import type { ChangeWitness } from './change-witness.ts'
import { TAGS } from './loading-application.ts'

export interface NearReaderPorts {
  readonly name: string
  readonly cache: Cache
  readonly host: SimulatedHost
  readonly random: SeededRandom
  readonly witness: ChangeWitness
  readonly stalenessMs: number
  /** Returns whether this machine or a node was suspended, so that its clocks stopped. */
  areClocksDoubtful(): boolean
  violation(what: string): void
  readonly say: ((line: string) => void) | undefined
}

const KEYS = [...TAGS.keys()]
const PAUSE_MS_MAX = 40

export class NearReader {
  readonly #ports: NearReaderPorts
  /** The start time of this application's last acknowledged change of each key. */
  readonly #ownMs = new Map<string, number>()
  hits = 0

  constructor(ports: NearReaderPorts) {
    this.#ports = ports
  }

  async run(enough: () => boolean): Promise<void> {
    const { random, host } = this.#ports
    while (!enough()) {
      await new Promise<void>((resolve) => host.after(uniform(random) * PAUSE_MS_MAX, resolve))
      const key = KEYS[integerBetween(random, 0, KEYS.length - 1)] as string
      const dice = uniform(random)
      if (dice < 0.95) this.#peek(key)
      if (dice < 0.5) void this.#attempt(() => this.#ports.cache.get(key))
      else if (dice > 0.98) await this.#change(key)
    }
  }

  #peek(key: string): void {
    const { name, cache, witness, stalenessMs, say, areClocksDoubtful, violation } = this.#ports
    const value = cache.peek(key)
    if (value === undefined) return
    this.hits++
    say?.(`${name} has ${key} = ${String(value)}`)
    const oldestMs = witness.oldestSince(key, witness.nowMs - stalenessMs)
    const complaint =
      witness.complaint(key, value, oldestMs) ??
      witness.complaint(key, value, this.#ownMs.get(key) ?? Number.NEGATIVE_INFINITY)
    if (complaint !== undefined && !areClocksDoubtful())
      violation(`${name}, whose answers may be ${stalenessMs} ms old: ${complaint}`)
  }

  async #change(key: string): Promise<void> {
    const { cache, random, witness } = this.#ports
    const beganMs = witness.nowMs
    const isSet = uniform(random) < 0.5
    const value = witness.given(key)
    const isDone = await this.#attempt(() =>
      isSet ? cache.set(key, value, { tags: TAGS.get(key) ?? [], ttl: 5000 }) : cache.delete(key),
    )
    if (!isDone) return
    if (isSet) witness.settled(value)
    witness.changed([key], beganMs)
    this.#ownMs.set(key, beganMs)
    this.#peek(key)
  }

  async #attempt(call: () => Promise<unknown>): Promise<boolean> {
    try {
      await call()
      return true
    } catch (error) {
      if (!(error instanceof CacheError && EXPECTED_ERROR_CODES.has(error.code)))
        this.#ports.violation(`${this.#ports.name} got ${String(error)}`)
      return false
    }
  }
}
