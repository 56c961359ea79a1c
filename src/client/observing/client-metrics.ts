/** Exposes a client's counters to the application, as an object and in the text format of Prometheus. */

import { invalidArgument } from '../../kernel/errors.ts'
import { prometheusText as formatFamilies } from '../../observability/exposition.ts'
import type { Labels, MetricFamily, MetricSample } from '../../observability/metric-families.ts'
import type { Cache } from '../cache.ts'
import { CacheClient } from '../cache-client.ts'
import { refuseOtherVersion } from '../other-package.ts'
import type { ClientMetrics, RegionMetrics } from './client-meter.ts'
import type { DurationHistogram } from './durations.ts'

const COUNTERS: readonly [name: string, help: string, of: (region: RegionMetrics) => number][] = [
  ['calls', 'Calls of the application.', (region) => region.calls],
  ['near_hits', 'Reads that the near cache answered.', (region) => region.nearHits],
  ['near_misses', 'Reads for which the near cache had no answer.', (region) => region.nearMisses],
  ['failed_loads', 'Runs of loaders and of store.load that failed.', (region) => region.failedLoads],
  ['stale_answers', 'Loading reads that returned a stale value.', (region) => region.staleAnswers],
]

/**
 * Returns what the client has counted since it connected, for all its regions. It asks no node.
 * @throws CacheError INVALID_ARGUMENT if `cache` is not a client
 */
export function clientMetrics<V>(cache: Cache<V>): ClientMetrics {
  if (cache instanceof CacheClient) return cache.metrics
  refuseOtherVersion(cache, 'clientMetrics')
  throw invalidArgument('clientMetrics needs what connect() resolves to, or one of its regions')
}

/**
 * Returns `clientMetrics(cache)` in the text format of Prometheus, to be served as `text/plain; version=0.0.4` or
 * appended to the application's own metrics.
 */
export function prometheusText<V>(cache: Cache<V>): string {
  const metrics = clientMetrics(cache)
  const regions = Object.entries(metrics.regions)
  const families: MetricFamily[] = [
    ...COUNTERS.map(
      ([name, help, of]): MetricFamily => ({
        name: `ringcache_client_${name}_total`,
        type: 'counter',
        help,
        samples: regions.map(([region, counts]) => ({ labels: { region }, value: of(counts) })),
      }),
    ),
    {
      name: 'ringcache_client_errors_total',
      type: 'counter',
      help: 'Wrong arguments, and operations that failed after their last retry.',
      samples: Object.entries(metrics.errors).map(([code, value]) => ({ labels: { code }, value })),
    },
    {
      name: 'ringcache_client_load_duration_seconds',
      type: 'histogram',
      help: 'Runs of loaders and of store.load.',
      samples: regions.flatMap(([region, { loads }]) => samplesOf({ region }, loads)),
    },
    {
      name: 'ringcache_client_call_duration_seconds',
      type: 'histogram',
      help: 'Calls of the application, estimated from a sample under load.',
      samples: regions.flatMap(([region, { latency }]) =>
        Object.entries(latency).flatMap(([method, times]) => samplesOf({ region, method }, times)),
      ),
    },
  ]
  return formatFamilies(families)
}

function samplesOf(labels: Labels, { buckets, sumMs, count }: DurationHistogram): MetricSample[] {
  const bound = (ms: number): string => (Number.isFinite(ms) ? String(ms / 1000) : '+Inf')
  return [
    ...buckets.map((one) => ({
      suffix: '_bucket',
      labels: { ...labels, le: bound(one.upToMs) },
      value: one.count,
    })),
    { suffix: '_sum', labels, value: sumMs / 1000 },
    { suffix: '_count', labels, value: count },
  ]
}
