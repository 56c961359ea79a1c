/**
 * Simulates an application that uses operations which both change an entry and return data: `getAndDelete`,
 * `getAndTouch`, `count`, `rateLimit` and `update`. Each operation must take effect exactly once despite faults. To check this,
 * the operations are recorded in the history as plain deletes, reads and increments.
 *
 * If a rate limit refuses an atomic group, the refusal must be counted once, and the rest of the group must have no
 * effect.
 */

import type { RateLimitResult } from '../../../src/client/rate-limits/rate-limit.ts'
import { integerBetween, uniform } from '../../../src/kernel/random.ts'
import type { HistoryInput, HistoryOp, HistoryOutput } from '../../../src/testing/history.ts'
import { type RecordingPorts, recordCall } from './recorded-call.ts'

const REGISTERS: readonly string[] = ['taken-0', 'taken-1']
const COUNTER = 'counted'
const UPDATED = 'updated'
const LIMIT = 'limited'
/**
 * The key of a rate limit that lets one call pass and refuses all later calls. It is in the same partition as `LIMIT`.
 */
const SPENT = '{limited}-spent'
/** The limit and the window are so large that a run never reaches the limit or the end of the window. */
const LIMIT_MAX = 1_000_000
const WINDOW = '1h'
const ALGORITHM = 'fixed'

export class PrimitivesApplication {
  readonly #ports: RecordingPorts
  /** The number of calls that were answered. */
  answers = 0

  constructor(ports: RecordingPorts) {
    this.#ports = ports
  }

  async run(enough: () => boolean): Promise<void> {
    const { host, random, thinkMaxMs } = this.#ports
    while (!enough()) {
      await new Promise<void>((resolve) => host.after(uniform(random) * thinkMaxMs, resolve))
      await this.#one()
    }
  }

  async #one(): Promise<void> {
    const { cache, random, fresh } = this.#ports
    const key = REGISTERS[integerBetween(random, 0, REGISTERS.length - 1)] as string
    const dice = uniform(random)
    if (uniform(random) < 0.3) {
      await this.#update(key, dice)
    } else if (dice < 0.25) {
      const value = fresh()
      await this.#call(key, 'set', { value }, async () => {
        await cache.set(key, value)
        return {}
      })
    } else if (dice < 0.5) {
      await this.#call(key, 'delete', {}, async () => {
        const value = (await cache.getAndDelete(key)) as number | undefined
        return value === undefined ? { existed: false } : { existed: true, value }
      })
    } else if (dice < 0.65) {
      await this.#call(key, 'get', {}, async () => ({
        value: ((await cache.getAndTouch(key, { ttl: '1h' })) ?? null) as number | null,
      }))
    } else if (dice < 0.85) {
      const by = integerBetween(random, -1, 2)
      await this.#call(COUNTER, 'increment', { by }, async () => ({
        value: (await cache.count(COUNTER, by, { ttl: '1h', restartTtl: by > 1 })).value,
      }))
    } else if (dice < 0.92) {
      await this.#group()
    } else {
      const options = { limit: LIMIT_MAX, window: WINDOW, algorithm: ALGORITHM } as const
      await this.#call(LIMIT, 'increment', { by: 1 }, async () => ({
        value: LIMIT_MAX - (await cache.rateLimit(LIMIT, options)).remaining,
      }))
    }
  }

  /** Deletes a register, or counts with up to three updates at once, which then share their requests. */
  async #update(register: string, dice: number): Promise<void> {
    const { cache } = this.#ports
    if (dice < 0.2) {
      let value: number | undefined
      await this.#call(register, 'delete', {}, async () => {
        await cache.update<number>(register, (current, context) => {
          value = current
          return context.delete()
        })
        return value === undefined ? { existed: false } : { existed: true, value }
      })
      return
    }
    const add = (by: number): Promise<void> =>
      this.#call(UPDATED, 'increment', { by }, async () => ({
        value: await cache.update<number>(UPDATED, (count = 0) => count + by),
      }))
    await Promise.all((dice < 0.8 ? [1] : [1, 2, 3]).map(add))
  }

  /**
   * Applies two rate limits in one atomic group. For the linearizability check, each call is recorded as an increment
   * of the second limit, `SPENT`, whether the call passed or was refused.
   */
  async #group(): Promise<void> {
    const { cache, recorder, process } = this.#ports
    const both = recorder.begin(process, LIMIT, 'increment', { by: 1 })
    let isRefused = false
    let passed: number | undefined
    await this.#call(SPENT, 'increment', { by: 1 }, async () => {
      const done = await cache
        .atomic()
        .rateLimit(LIMIT, { limit: LIMIT_MAX, window: WINDOW })
        .rateLimit(SPENT, { limit: 1, window: WINDOW })
        .execute()
      if (done.ok) {
        passed = LIMIT_MAX - (done.results[0] as RateLimitResult).remaining
        return { value: 1 }
      }
      isRefused = true
      return { value: 1 + (done.refusedBy?.refused ?? 0) }
    })
    if (isRefused) both.fail()
    else if (passed === undefined) both.unknown()
    else both.ok({ value: passed })
  }

  #call(
    key: string,
    op: HistoryOp,
    input: HistoryInput,
    perform: () => Promise<HistoryOutput>,
  ): Promise<void> {
    return recordCall(this.#ports, key, op, input, perform, () => this.answers++)
  }
}
