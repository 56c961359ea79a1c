/** The counters of one client, since it connected. */

import type { Clock } from '../../kernel/clock.ts'
import type { ErrorCode } from '../../kernel/errors.ts'
import type { CallObserver } from '../../observability/call-observer.ts'
import type { Call } from '../calls/pending.ts'
import type { NearCaches } from '../near-caches/near-caches.ts'
import type { DurationHistogram } from './durations.ts'
import { RegionMeter } from './region-meter.ts'

export interface RegionMetrics {
  readonly calls: number
  /** Reads that the near cache answered, and reads for which it had no answer. */
  readonly nearHits: number
  readonly nearMisses: number
  /** Finished runs of loaders and of `store.load`, failed ones included. */
  readonly loads: DurationHistogram
  readonly failedLoads: number
  /** How often `getOrSet`, or a read of a region with a store, returned a value from its grace period. */
  readonly staleAnswers: number
  /** The durations of calls by method. Above 100 calls per second a sample is timed, and the counts are estimates. */
  readonly latency: Readonly<Record<string, DurationHistogram>>
}

export interface ClientMetrics {
  readonly regions: Readonly<Record<string, RegionMetrics>>
  /**
   * Counts invalid arguments and operations that failed after their last retry, even if a fallback or loader hid that.
   */
  readonly errors: Readonly<Partial<Record<ErrorCode, number>>>
}

/** Regions beyond this number are counted together under the name OVERFLOW_REGION, which bounds the memory. */
const REGIONS_MAX = 256
const OVERFLOW_REGION = '(other)'
/** A request of these operations serves several calls, so it cannot be attributed to one trace. */
const SHARED_OPERATIONS: ReadonlySet<string> = new Set(['invalidateTags', 'flush'])

export class ClientMeter {
  readonly #clock: Clock
  readonly #observer: CallObserver | undefined
  readonly #regions = new Map<string, RegionMeter>()
  readonly #errors: Partial<Record<ErrorCode, number>> = {}

  constructor(clock: Clock, observer: CallObserver | undefined) {
    this.#clock = clock
    this.#observer = observer
  }

  of(name: string): RegionMeter {
    const existingMeter = this.#regions.get(name)
    if (existingMeter !== undefined) return existingMeter
    if (this.#regions.size >= REGIONS_MAX && name !== OVERFLOW_REGION) return this.of(OVERFLOW_REGION)
    const meter = new RegionMeter(name, this.#clock, this.#observer)
    this.#regions.set(name, meter)
    return meter
  }

  recordError(code: ErrorCode): void {
    this.#errors[code] = (this.#errors[code] ?? 0) + 1
  }

  /**
   * Asks the node to time a request if the application's call is traced. It must run in the async context of that call,
   * before the request is sent.
   */
  traceRequest(request: Call & { readonly operation: string }): void {
    const onNodeTiming = this.#observer?.send()
    if (onNodeTiming !== undefined && !SHARED_OPERATIONS.has(request.operation)) request.timed = onNodeTiming
  }

  read(near: NearCaches | undefined): ClientMetrics {
    const regions = [...this.#regions].map(([name, meter]): [string, RegionMetrics] => {
      const { hits = 0, misses = 0 } = near?.findByName(name) ?? {}
      const latency = [...meter.latency].map(([method, durations]) => [method, durations.read()])
      return [
        name,
        {
          calls: meter.readCallCount(),
          nearHits: hits,
          nearMisses: misses,
          loads: meter.loads.read(),
          failedLoads: meter.failedLoads,
          staleAnswers: meter.staleAnswers,
          latency: Object.fromEntries(latency),
        },
      ]
    })
    return { regions: Object.fromEntries(regions), errors: { ...this.#errors } }
  }
}
