/**
 * Collects mixed operations and returns one result for each. A batch is not atomic, and not faster than the same
 * operations issued together.
 */

import { type CacheError, toCacheError } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import type { Duration } from '../../kernel/units.ts'
import { Members } from '../calls/members.ts'
import { PORTION_MAX, type Portion, sendInPortions } from '../calls/portions.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import type { SetResult } from '../calls/shown-entry.ts'
import { mergeOptions } from '../options/call-options.ts'
import type {
  CallOptions,
  CountOptions,
  DeleteOptions,
  GetAndTouchOptions,
  IncrementOptions,
  ReadOptions,
  SetOptions,
  WriteOptions,
} from '../options/client-options.ts'
import type { Method, RateLimitOptions } from '../options/methods.ts'
import type { RateLimitResult } from '../rate-limits/rate-limit.ts'
import type { Count } from './counters.ts'

export type BatchResult<V> =
  /** `getAndDelete` and `getAndTouch` return the value, or `undefined` if there was none. */
  | { readonly ok: true; readonly value: V | Version | SetResult<V> | boolean | number | undefined }
  | { readonly ok: false; readonly error: CacheError }

/** The part of Cache that a batch uses. */
export interface BatchOperations<V> {
  get(key: string, options?: ReadOptions): Promise<V | undefined>
  has(key: string, options?: ReadOptions): Promise<boolean>
  set(key: string, value: V, options: SetOptions | undefined): Promise<SetResult<V> | Version>
  delete(key: string, options?: DeleteOptions): Promise<boolean>
  expire(key: string, ttl: Duration, options?: WriteOptions): Promise<boolean>
  touch(key: string, options?: WriteOptions): Promise<boolean>
  getAndDelete(key: string, options?: WriteOptions): Promise<V | undefined>
  getAndTouch(key: string, options?: GetAndTouchOptions): Promise<V | undefined>
  increment(key: string, by?: number, options?: IncrementOptions): Promise<number>
  count(key: string, by: number, options: CountOptions): Promise<Count | undefined>
  rateLimit(key: string, options: RateLimitOptions): Promise<RateLimitResult>
}

type Send<V> = (
  batchOptions: CallOptions | undefined,
) => Promise<V | Count | RateLimitResult | Version | SetResult<V> | boolean | number | undefined>

interface Step<V> {
  readonly method: Method
  readonly key: string
  readonly options: SetOptions | undefined
  readonly send: Send<V>
}

/** What a batch needs to know of its region. */
export interface BatchRegion {
  readonly calls: RegionCalls
  /** Returns the canonical spelling of a key, under which its row is cached. Only regions with a store have this. */
  readonly canonicalKey: ((key: unknown) => unknown) | undefined
}

const READ_METHODS: ReadonlySet<Method> = new Set(['get', 'has'])
const COUNTER_METHODS: ReadonlySet<Method> = new Set(['increment', 'count', 'rateLimit'])

/**
 * Operations run concurrently. Two operations on the same key are sent in the order in which they were added. `R`
 * collects the result types that `count` and `rateLimit` add.
 */
export class Batch<V = unknown, R = never> {
  readonly #cache: BatchOperations<V>
  readonly #region: BatchRegion
  #steps: Step<V>[] = []

  constructor(cache: BatchOperations<V>, region: BatchRegion) {
    this.#cache = cache
    this.#region = region
  }

  get size(): number {
    return this.#steps.length
  }

  get(key: string, options?: ReadOptions): this {
    return this.#add('get', key, options, (mergedOptions) => this.#cache.get(key, mergedOptions))
  }

  has(key: string, options?: ReadOptions): this {
    return this.#add('has', key, options, (mergedOptions) => this.#cache.has(key, mergedOptions))
  }

  set(key: string, value: V, options?: SetOptions): this {
    return this.#add('set', key, options, (mergedOptions) => this.#cache.set(key, value, mergedOptions))
  }

  delete(key: string, options?: DeleteOptions): this {
    return this.#add('delete', key, options, (mergedOptions) => this.#cache.delete(key, mergedOptions))
  }

  expire(key: string, ttl: Duration, options?: WriteOptions): this {
    return this.#add('expire', key, options, (mergedOptions) => this.#cache.expire(key, ttl, mergedOptions))
  }

  touch(key: string, options?: WriteOptions): this {
    return this.#add('touch', key, options, (mergedOptions) => this.#cache.touch(key, mergedOptions))
  }

  getAndDelete(key: string, options?: WriteOptions): this {
    return this.#add('getAndDelete', key, options, (mergedOptions) =>
      this.#cache.getAndDelete(key, mergedOptions),
    )
  }

  getAndTouch(key: string, options?: GetAndTouchOptions): this {
    return this.#add('getAndTouch', key, options, (mergedOptions) =>
      this.#cache.getAndTouch(key, mergedOptions),
    )
  }

  increment(key: string, by = 1, options?: IncrementOptions): this {
    return this.#add('increment', key, options, (mergedOptions) =>
      this.#cache.increment(key, by, mergedOptions),
    )
  }

  count(key: string, by = 1, options: CountOptions = {}): Batch<V, R | Count> {
    return this.#add('count', key, options, (mergedOptions) =>
      this.#cache.count(key, by, mergedOptions ?? {}),
    ) as Batch<V, R | Count>
  }

  rateLimit(key: string, options: RateLimitOptions): Batch<V, R | RateLimitResult> {
    return this.#add('rateLimit', key, options, (mergedOptions) =>
      this.#cache.rateLimit(key, mergedOptions ?? options),
    ) as Batch<V, R | RateLimitResult>
  }

  /**
   * Sends all operations added since the last `execute`. Results are in the order of the operations. Never rejects.
   * More than 1,024 operations are sent in portions, and `timeout` applies to each portion: values are then encoded
   * later, so do not modify them before the call ends.
   */
  async execute(options?: CallOptions): Promise<BatchResult<V | R>[]> {
    const steps = this.#steps
    this.#steps = []
    const { core } = this.#region.calls
    const send = async (step: Step<V>): Promise<BatchResult<V | R>> => {
      try {
        return { ok: true, value: (await step.send(core.options.check('batch.execute', options))) as V | R }
      } catch (error) {
        return { ok: false, error: toCacheError(error) }
      }
    }
    return steps.length <= PORTION_MAX
      ? Promise.all(steps.map(send))
      : sendLargeBatch(this.#region, steps, send)
  }

  #add<O extends CallOptions>(
    method: Method,
    key: string,
    options: O | undefined,
    send: (options: O | undefined) => ReturnType<Send<V>>,
  ): this {
    this.#steps.push({
      method,
      key,
      options,
      send: (batchOptions) => send(mergeOptions(method, batchOptions, options)),
    })
    return this
  }
}

/** Sends the steps in portions, so that other calls do not wait behind all of them. @param send never rejects */
async function sendLargeBatch<V, T>(
  { calls, canonicalKey }: BatchRegion,
  steps: readonly Step<V>[],
  send: (step: Step<V>) => Promise<T>,
): Promise<T[]> {
  const members = new Members(calls, steps, {
    isWrite: steps.some(({ method }) => !READ_METHODS.has(method)),
    keyOf: ({ key }) => canonicalKey?.(key) ?? key,
    sendEarly: send,
    isVersionless: ({ method }) => COUNTER_METHODS.has(method),
    undroppableTags: ({ method, options }) => {
      if (method !== 'set') return COUNTER_METHODS.has(method) ? [] : undefined
      return options?.when === undefined && canonicalKey === undefined ? undefined : (options?.tags ?? [])
    },
  })
  const results: Promise<T>[] = []
  const sendNextPortion = async (countMax: number): Promise<Portion> => {
    const start = results.length
    void members.take(
      (step, earlyResult) => results.push(earlyResult ?? members.submit(() => send(step))) < start + countMax,
    )
    const end = Promise.all(results.slice(start)).then(() => 0)
    return { count: results.length - start, isLast: results.length === steps.length, end }
  }
  // If the client is too loaded to admit a portion, issue all remaining operations, so that each gets a result.
  const completion = sendInPortions(calls.portionLimits(undefined), sendNextPortion, false).catch(() =>
    sendNextPortion(steps.length),
  )
  members.reserve(completion)
  await completion
  return Promise.all(results)
}
