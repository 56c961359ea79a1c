/**
 * A client that makes calls on its own keys without awaiting them, with values of all sizes. It checks that the calls
 * took effect in the order in which they were made. Both the simulation and the chaos run use it.
 */

import type { Cache } from '../../../src/client/cache.ts'
import { resultsOfMset } from '../../../src/client/operations/mset-results.ts'
import { integerBetween, type SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { type Change, type Held, OrderModel } from './order-model.ts'

export interface OverlappingCallsPorts {
  readonly name: string
  readonly cache: Cache
  readonly random: SeededRandom
  /** The possible value sizes in bytes. Each size is a third as likely as the previous size. */
  readonly sizes: readonly number[]
  sleep(ms: number): Promise<void>
  violation(key: string, what: string): void
}

interface IssuedCall {
  readonly key: string
  readonly text: string
  readonly kind: Change | 'linearizable' | 'primary'
  /** Resolves to the call's `result`, or to the `outcome` of its error if the call failed. */
  readonly end: Promise<{ readonly result?: unknown; readonly outcome?: string; readonly code?: string }>
}

const DELETE: Change = { after: () => undefined, result: (held) => held !== undefined }
const REMOVE: Change = { after: () => undefined }
const TAKE: Change = { after: () => undefined, result: (held) => held }
const INCREMENT: Change = { after: (held) => (held ?? 0) + 1, result: (held) => (held ?? 0) + 1 }

export class OverlappingCalls {
  /** The number of calls that succeeded. */
  answers = 0
  readonly #ports: OverlappingCallsPorts
  /**
   * Two models of the possible values of each key. The `exact` model rules out values that contradict the results of
   * calls, and the `loose` model does not. A read from the primary may show a write that a failover later undoes, so
   * such reads are checked against the `loose` model.
   */
  readonly #models = new Map<string, { readonly exact: OrderModel; readonly loose: OrderModel }>()
  /** Bytes that do not compress. */
  readonly #noise: Buffer
  #made: IssuedCall[] = []
  #lastValue = 0
  #generation = 0

  constructor(ports: OverlappingCallsPorts) {
    this.#ports = ports
    const words = Uint32Array.from({ length: 2 + (Math.max(...ports.sizes) >> 2) }, () =>
      ports.random.uint32(),
    )
    this.#noise = Buffer.from(words.buffer)
  }

  async run(enough: () => boolean): Promise<void> {
    while (!enough()) {
      await this.#ports.sleep(this.#between(0, 300))
      await this.#burst()
    }
  }

  /** The hash tag that puts the client's two keys in one partition. It is also used as the tag of their entries. */
  get #tag(): string {
    return `{order-${this.#ports.name}-${this.#generation}}`
  }

  async #burst(): Promise<void> {
    const { cache, sleep } = this.#ports
    const [key, counter] = [`${this.#tag}:value`, `${this.#tag}:counter`]
    this.#made = []
    for (let left = this.#between(2, 10); left > 0; left--) {
      if (this.#chance(0.25)) this.#onCounter(counter)
      else this.#onValue(key, counter)
      if (this.#chance(0.2)) await sleep(this.#between(0, 6))
    }
    const removal = this.#chance(0.12)
      ? this.#note(key, 'invalidate', REMOVE, cache.invalidateTags(this.#tag))
      : undefined
    const ends = await Promise.all(this.#made.map(({ end }) => end))
    const lines = this.#made.map(({ key, text }, i) => `${key} ${text} -> ${JSON.stringify(ends[i])}`)
    for (const [i, made] of this.#made.entries()) {
      // Treat the invalidation as possibly applied before each call, because it is sent at once and may overtake
      // earlier calls.
      if (removal?.key === made.key) this.#fits(removal, { outcome: 'unknown' })
      // Allow a linearizable read to miss if its key is being invalidated. Reads do not wait for each other, so a
      // retried read can run after the invalidation even though a later read ran before it.
      const isOvertaken =
        removal?.key === made.key && made.kind === 'linearizable' && ends[i]?.result === undefined
      if (isOvertaken || this.#fits(made, ends[i] ?? {})) continue
      this.#ports.violation(made.key, `call ${i + 1} is out of order:\n${lines.join('\n')}`)
      this.#generation++
      return
    }
    // Switch to new keys after a failed invalidation, because that invalidation may still take effect and remove later
    // writes.
    if ((await removal?.end)?.outcome !== undefined || this.#chance(0.05)) this.#generation++
  }

  #fits({ key, kind }: IssuedCall, { result, outcome, code }: Awaited<IssuedCall['end']>): boolean {
    const models = this.#models.get(key) ?? { exact: new OrderModel(), loose: new OrderModel() }
    const { exact, loose } = models
    this.#models.set(key, models)
    if (outcome !== undefined) {
      // The client repeats a failed delete before its next write of the key, unless the delete was aborted.
      const isRepeated = kind === DELETE && code !== 'ABORTED'
      if ((outcome !== 'none' || isRepeated) && typeof kind !== 'string')
        for (const one of [exact, loose]) one.mayHaveWritten(kind)
      return true
    }
    this.answers++
    if (kind === 'primary') return loose.possible.includes(result as Held)
    if (kind === 'linearizable') return exact.read(result as Held)
    loose.wrote(kind)
    return exact.wrote(kind, { result })
  }

  #onCounter(key: string): void {
    const { cache } = this.#ports
    const dice = uniform(this.#ports.random)
    if (dice < 0.6)
      this.#note(key, 'increment', INCREMENT, cache.increment(key, 1, this.#randomInterruption()))
    else if (dice < 0.9) this.#read(key)
    else this.#note(key, 'delete', DELETE, cache.delete(key))
  }

  #onValue(key: string, counter: string): void {
    const { cache } = this.#ports
    const dice = uniform(this.#ports.random)
    const options = { tags: this.#tag, ...this.#randomInterruption() }
    const [id, value] = this.#fresh()
    const text = `${id} (${value.length} bytes)`
    if (dice < 0.3) this.#note(key, `set ${text}`, { after: () => id }, cache.set(key, value, options))
    else if (dice < 0.55) this.#read(key)
    else if (dice < 0.7) this.#note(key, 'delete', DELETE, cache.delete(key, this.#randomInterruption()))
    else if (dice < 0.8) {
      const change = { after: (held: Held) => held ?? id, result: (held: Held) => held === undefined }
      const call = cache.set(key, value, { ...options, when: 'absent' })
      this.#note(
        key,
        `add ${text}`,
        change,
        call.then(({ ok }) => ok),
      )
    } else if (dice < 0.85) this.#note(key, 'getAndDelete', TAKE, cache.getAndDelete(key).then(idOf))
    else if (dice < 0.9) {
      const [laterId, later] = this.#fresh()
      const call = cache.mset(
        [
          [key, value],
          [key, later],
        ],
        options,
      )
      const last = resultsOfMset(call).then((outcomes) =>
        'code' in (outcomes.get(key) ?? {}) ? Promise.reject(outcomes.get(key)) : 0,
      )
      // Record the outcome of the first write as unknown, because `mset` reports only the last outcome of a key.
      this.#note(key, `mset ${text}`, { after: () => id }, Promise.reject({ outcome: 'unknown' }))
      this.#note(key, `mset ${laterId} (${later.length} bytes)`, { after: () => laterId }, last)
    } else if (dice < 0.95) {
      const call = cache
        .atomic()
        .set(key, value.subarray(0, 8), { tags: this.#tag })
        .increment(counter)
        .execute()
      this.#note(key, `atomic set ${id}`, { after: () => id }, call)
      this.#note(
        counter,
        'atomic increment',
        INCREMENT,
        call.then((one) => one.ok && one.results[1]),
      )
    } else {
      const call = cache.mget([key, counter], { read: 'linearizable' })
      for (const [i, name] of [key, counter].entries())
        this.#note(
          name,
          'mget',
          'linearizable',
          call.then((values) => idOf(values[i])),
        )
    }
  }

  #read(key: string): void {
    const { cache } = this.#ports
    if (this.#chance(0.7)) this.#note(key, 'get', 'primary', cache.get(key).then(idOf))
    else
      this.#note(key, 'linearizable get', 'linearizable', cache.get(key, { read: 'linearizable' }).then(idOf))
  }

  /** Returns random call options that occasionally make a write time out or be aborted while it is in flight. */
  #randomInterruption(): { timeout?: number; signal?: AbortSignal } {
    if (this.#chance(0.08)) return { timeout: this.#between(1, 10) }
    if (!this.#chance(0.05)) return {}
    const controller = new AbortController()
    void this.#ports.sleep(this.#between(0, 5)).then(() => controller.abort())
    return { signal: controller.signal }
  }

  #note(key: string, text: string, kind: IssuedCall['kind'], call: Promise<unknown>): IssuedCall {
    const end = call.then(
      (result) => ({ result }),
      ({ outcome = 'unknown', code, message }) => {
        if (code === 'INTERNAL' || code === 'PROTOCOL_ERROR')
          this.#ports.violation(key, `${text}: ${message}`)
        return { outcome, code }
      },
    )
    const made = { key, text, kind, end }
    this.#made.push(made)
    return made
  }

  #fresh(): [id: number, value: Buffer] {
    const { sizes } = this.#ports
    let size = 0
    while (size < sizes.length - 1 && this.#chance(1 / 3)) size++
    const value = Buffer.from(this.#noise.subarray(0, Math.max(8, sizes[size] ?? 0)))
    value.writeUInt32BE(++this.#lastValue)
    return [this.#lastValue, value]
  }

  #chance(share: number): boolean {
    return uniform(this.#ports.random) < share
  }

  #between(min: number, max: number): number {
    return integerBetween(this.#ports.random, min, max)
  }
}

function idOf(value: unknown): unknown {
  return value instanceof Uint8Array ? Buffer.from(value.subarray(0, 4)).readUInt32BE() : value
}
