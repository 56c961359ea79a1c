/** Exposes a client's counters to the application, as an object and in the text format of Prometheus. */

import { invalidArgument } from '../../kernel/errors.ts'
import type { Cache } from '../cache.ts'
import { CacheClient } from '../cache-client.ts'
import { refuseOtherVersion } from '../other-package.ts'
import type { ClientMetrics, RegionMetrics } from './client-meter.ts'
import type { DurationHistogram } from './durations.ts'

type Labels = Readonly<Record<string, string>>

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
  const formatCounter = (name: string, help: string, samples: readonly [Labels, number][]): string =>
    formatFamily(
      `${name}_total`,
      'counter',
      help,
      samples.map(([labels, value]) => formatSample('', labels, value)),
    )
  return [
    ...COUNTERS.map(([name, help, of]) =>
      formatCounter(
        name,
        help,
        regions.map(([region, counts]) => [{ region }, of(counts)]),
      ),
    ),
    formatCounter(
      'errors',
      'Wrong arguments, and operations that failed after their last retry.',
      Object.entries(metrics.errors).map(([code, count]) => [{ code }, count]),
    ),
    formatFamily(
      'load_duration_seconds',
      'histogram',
      'Runs of loaders and of store.load.',
      regions.flatMap(([region, { loads }]) => formatHistogram({ region }, loads)),
    ),
    formatFamily(
      'call_duration_seconds',
      'histogram',
      'Calls of the application, estimated from a sample under load.',
      regions.flatMap(([region, { latency }]) =>
        Object.entries(latency).flatMap(([method, times]) => formatHistogram({ region, method }, times)),
      ),
    ),
  ].join('')
}

/** Formats one metric family. @param samples its lines, each without the leading metric name */
function formatFamily(name: string, type: string, help: string, samples: readonly string[]): string {
  const fullName = `ringcache_client_${name}`
  return `# HELP ${fullName} ${help}\n# TYPE ${fullName} ${type}\n${samples.map((rest) => fullName + rest).join('')}`
}

function formatHistogram(labels: Labels, { buckets, sumMs, count }: DurationHistogram): string[] {
  const upperBoundLabel = (ms: number): string => (Number.isFinite(ms) ? String(ms / 1000) : '+Inf')
  return [
    ...buckets.map((bucket) =>
      formatSample('_bucket', { ...labels, le: upperBoundLabel(bucket.upToMs) }, bucket.count),
    ),
    formatSample('_sum', labels, sumMs / 1000),
    formatSample('_count', labels, count),
  ]
}

function formatSample(suffix: string, labels: Labels, value: number): string {
  const pairs = Object.entries(labels).map(
    ([name, text]) => `${name}="${text.replace(/[\\"]/g, '\\$&').replaceAll('\n', '\\n')}"`,
  )
  return `${suffix}{${pairs.join(',')}} ${value}\n`
}
