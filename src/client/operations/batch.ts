/**
 * Collects mixed operations and returns one result for each. A batch is not atomic, and not faster than the same
 * operations issued together.
 */

import { type CacheError, toCacheError } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import type { Duration } from '../../kernel/units.ts'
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
import type { Count } from './counters.ts'
import type { RateLimitResult } from './rate-limit.ts'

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

type Step<V> = (
  shared: CallOptions | undefined,
) => Promise<V | Count | RateLimitResult | Version | SetResult<V> | boolean | number | undefined>

/**
 * Operations run concurrently. Two operations on the same key are sent in the order in which they were added. `R` is the type
 * of further results.
 */
export class Batch<V = unknown, R = never> {
  readonly #cache: BatchOperations<V>
  readonly #check: (options: CallOptions | undefined) => CallOptions | undefined
  #steps: Step<V>[] = []

  /** @param check returns the options to use for all operations, or throws */
  constructor(
    cache: BatchOperations<V>,
    check: (options: CallOptions | undefined) => CallOptions | undefined,
  ) {
    this.#cache = cache
    this.#check = check
  }

  get size(): number {
    return this.#steps.length
  }

  get(key: string, options?: ReadOptions): this {
    return this.#add('get', options, (own) => this.#cache.get(key, own))
  }

  has(key: string, options?: ReadOptions): this {
    return this.#add('has', options, (own) => this.#cache.has(key, own))
  }

  set(key: string, value: V, options?: SetOptions): this {
    return this.#add('set', options, (own) => this.#cache.set(key, value, own))
  }

  delete(key: string, options?: DeleteOptions): this {
    return this.#add('delete', options, (own) => this.#cache.delete(key, own))
  }

  expire(key: string, ttl: Duration, options?: WriteOptions): this {
    return this.#add('expire', options, (own) => this.#cache.expire(key, ttl, own))
  }

  touch(key: string, options?: WriteOptions): this {
    return this.#add('touch', options, (own) => this.#cache.touch(key, own))
  }

  getAndDelete(key: string, options?: WriteOptions): this {
    return this.#add('getAndDelete', options, (own) => this.#cache.getAndDelete(key, own))
  }

  getAndTouch(key: string, options?: GetAndTouchOptions): this {
    return this.#add('getAndTouch', options, (own) => this.#cache.getAndTouch(key, own))
  }

  increment(key: string, by = 1, options?: IncrementOptions): this {
    return this.#add('increment', options, (own) => this.#cache.increment(key, by, own))
  }

  count(key: string, by = 1, options: CountOptions = {}): Batch<V, R | Count> {
    return this.#add('count', options, (own) => this.#cache.count(key, by, own ?? {})) as Batch<V, R | Count>
  }

  rateLimit(key: string, options: RateLimitOptions): Batch<V, R | RateLimitResult> {
    return this.#add('rateLimit', options, (own) => this.#cache.rateLimit(key, own ?? options)) as Batch<
      V,
      R | RateLimitResult
    >
  }

  /** Sends all operations added since the last `execute`. Results are in the order of the operations. Never rejects. */
  async execute(options?: CallOptions): Promise<BatchResult<V | R>[]> {
    const steps = this.#steps
    this.#steps = []
    return Promise.all(
      steps.map(async (step): Promise<BatchResult<V | R>> => {
        try {
          return { ok: true, value: (await step(this.#check(options))) as V | R }
        } catch (error) {
          return { ok: false, error: toCacheError(error) }
        }
      }),
    )
  }

  #add<O extends CallOptions>(
    method: Method,
    options: O | undefined,
    step: (options: O | undefined) => ReturnType<Step<V>>,
  ): this {
    this.#steps.push((shared) => step(mergeOptions(method, shared, options)))
    return this
  }
}
