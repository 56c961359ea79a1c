/** Collects the metrics of all nodes, and derives figures for the whole cluster. */

import { invalidArgument } from '../kernel/errors.ts'
import { applicationHitRatio } from '../kernel/hit-ratio.ts'
import { mergedMetrics } from '../observability/cluster/merged-metrics.ts'
import type { MetricName } from '../observability/metrics.ts'
import type { MetricFamilyMessage, MetricSampleMessage } from '../wire/services/admin.ts'
import { checkOptions } from './arguments.ts'
import type { SilentNode } from './every-node.ts'
import type { AdminLink } from './link.ts'

export interface MetricOptions {
  /** The id of the node to query. By default, all nodes are queried. */
  readonly node?: string | undefined
}

export interface MetricFamilies {
  /** The same metric families that are exposed to Prometheus. Each sample has a `node` label. */
  readonly families: readonly MetricFamilyMessage[]
  readonly missing: readonly SilentNode[]
}

/** The combined metrics of the nodes that answered. Counts and averages cover the time since each node started. */
export interface Metrics extends MetricFamilies {
  /** The percentage of reads at the nodes that found an entry, from 0 to 100. It is 0 if there were no reads. */
  readonly hitPercent: number
  /** Like `hitPercent`, but including the reads that near caches answered. */
  readonly applicationHitPercent: number
  readonly hits: number
  readonly misses: number
  readonly sets: number
  readonly deletes: number
  readonly evictions: number
  /** The number of entries. Each entry is counted once, at its primary. */
  readonly entries: number
  readonly memoryBytes: number
  readonly memoryLimitBytes: number
  /** The average time in milliseconds from an operation's arrival at a node to its answer. */
  readonly avgLatency: number
  /**
   * The average round-trip time in milliseconds of a small admin call from this process to a node, measured during this
   * request.
   */
  readonly avgNetworkLatency: number
  /** Each node's worst replication lag in the last 15 s, averaged over the nodes, in milliseconds. */
  readonly avgReplicationLag: number
}

/**
 * The distribution of data over the nodes. Each field other than `missing` is keyed by node id. Nodes that did not
 * answer are left out of `nodeUtilization` and `keyDistribution`.
 */
export interface Distribution {
  /** The percentage of its memory limit that each node uses. */
  readonly nodeUtilization: Readonly<Record<string, number>>
  /** The number of entries of which each node is primary. */
  readonly keyDistribution: Readonly<Record<string, number>>
  readonly partitions: Readonly<Record<string, { readonly primaries: number; readonly backups: number }>>
  readonly missing: readonly SilentNode[]
}

export async function metricFamilies({ nodes }: AdminLink, options: MetricOptions): Promise<MetricFamilies> {
  checkOptions(options, ['node'], 'a request for metrics')
  const { node } = options
  const known = await nodes.find()
  if (node !== undefined && !known.some(({ nodeId }) => nodeId === node))
    throw invalidArgument(
      `there is no node ${String(node)}; use one of ${known.map(({ nodeId, address }) => nodeId || address).join(', ')}`,
    )
  const { answers, missing } = await nodes.ask('getMetrics', ({ nodeId }) =>
    node === undefined || nodeId === node ? {} : undefined,
  )
  return { families: mergedMetrics(answers), missing }
}

export async function metrics(link: AdminLink, options: MetricOptions): Promise<Metrics> {
  const all = await metricFamilies(link, options)
  const total = (name: MetricName, suffix = ''): number =>
    sum(all, name, (one) => (one.suffix ?? '') === suffix)
  const hits = total('ringcache_region_hits_total')
  const misses = total('ringcache_region_misses_total')
  const nearHits = total('ringcache_region_near_hits_total')
  const nearAbsent = total('ringcache_region_near_absent_total')
  const duration = 'ringcache_request_duration_seconds'
  const lags = samplesOf(all, 'ringcache_replication_lag_seconds').map(({ value }) => value)
  const trips = await Promise.all(nodesIn(all).map((nodeId) => roundTripMs(link, nodeId)))
  const hitPercent = 100 * ratio(hits, hits + misses)
  const applicationHitPercent = 100 * (applicationHitRatio({ hits, misses, nearHits, nearAbsent }) ?? 0)
  return {
    hitPercent,
    applicationHitPercent,
    hits,
    misses,
    sets: total('ringcache_region_sets_total'),
    deletes: total('ringcache_region_deletes_total'),
    evictions: total('ringcache_region_evictions_total'),
    entries: total('ringcache_region_entries'),
    memoryBytes: total('ringcache_memory_bytes'),
    memoryLimitBytes: total('ringcache_memory_limit_bytes'),
    avgLatency: 1000 * ratio(total(duration, '_sum'), total(duration, '_count')),
    avgNetworkLatency: mean(trips.filter((ms) => ms !== undefined)),
    avgReplicationLag: 1000 * mean(lags),
    ...all,
  }
}

export async function distribution(link: AdminLink): Promise<Distribution> {
  const all = await metricFamilies(link, {})
  const of = (node: string, name: MetricName): number =>
    sum(all, name, ({ labels }) => labels['node'] === node)
  const byNode = (value: (node: string) => number): Record<string, number> =>
    Object.fromEntries(nodesIn(all).map((node) => [node, value(node)]))
  return {
    nodeUtilization: byNode(
      (node) => 100 * ratio(of(node, 'ringcache_memory_bytes'), of(node, 'ringcache_memory_limit_bytes')),
    ),
    keyDistribution: byNode((node) => of(node, 'ringcache_region_entries')),
    partitions: Object.fromEntries(
      link.nodes.members.map(({ nodeId, primaries, backups }) => [nodeId, { primaries, backups }]),
    ),
    missing: all.missing,
  }
}

async function roundTripMs({ nodes, clock }: AdminLink, nodeId: string): Promise<number | undefined> {
  const startMs = clock.monotonicMs()
  const { answers } = await nodes.gather('getNode', (node) =>
    node.nodeId === nodeId ? { nodeId } : undefined,
  )
  return answers.length === 0 ? undefined : clock.monotonicMs() - startMs
}

function nodesIn(all: MetricFamilies): string[] {
  return samplesOf(all, 'ringcache_node_serving').map(({ labels }) => labels['node'] ?? '')
}

function samplesOf({ families }: MetricFamilies, name: MetricName): readonly MetricSampleMessage[] {
  return families.find((family) => family.name === name)?.samples ?? []
}

function sum(
  all: MetricFamilies,
  name: MetricName,
  counts: (sample: MetricSampleMessage) => boolean,
): number {
  return samplesOf(all, name).reduce((total, sample) => total + (counts(sample) ? sample.value : 0), 0)
}

function mean(values: readonly number[]): number {
  return ratio(
    values.reduce((total, value) => total + value, 0),
    values.length,
  )
}

function ratio(part: number, whole: number): number {
  return whole === 0 ? 0 : part / whole
}
