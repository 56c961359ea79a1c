/**
 * Exports the metrics of client calls: latency histograms from sampled calls, failures by region (`errors`), and
 * failures by error code (`refusals`).
 */

import type { ErrorCode } from '../kernel/errors.ts'
import { Histogram } from '../observability/histogram.ts'
import type { NodeContext } from './node-context.ts'
import type { NodeModule } from './node-module.ts'

/** The errors of calls that have waited until their time ran out, or until their client cancelled them. */
const ERRORS_AFTER_A_WAIT: ReadonlySet<ErrorCode> = new Set(['TIMEOUT', 'OUTCOME_UNKNOWN', 'ABORTED'])

export function callMetricsModule(node: NodeContext): NodeModule {
  /** The histograms of each existing region, by region id. */
  let regions = new Map<number, { name: string; read?: Histogram; write?: Histogram }>()
  return {
    start: () =>
      node.calls.observe(({ regionId, kind, durationMs, weight, error }) => {
        const region = regions.get(regionId)
        if (region === undefined || kind === 'other') return
        // Refused calls are left out: they are fast and get retried, so they would hide the slow calls.
        if (error !== undefined && !ERRORS_AFTER_A_WAIT.has(error)) return
        region[kind] ??= new Histogram()
        region[kind].add(durationMs / 1000, weight)
      }),
    onTopology(topology) {
      regions = new Map(
        topology.regions.map(({ regionId, name }) => [regionId, regions.get(regionId) ?? { name }]),
      )
      for (const regionId of node.calls.failuresByRegion.keys())
        if (!regions.has(regionId)) node.calls.failuresByRegion.delete(regionId)
    },
    metrics(families) {
      for (const histograms of regions.values())
        for (const kind of ['read', 'write'] as const) {
          const samples = histograms[kind]?.samples({ region: histograms.name, kind })
          if (samples !== undefined) families.add('ringcache_request_duration_seconds', samples)
        }
      for (const [regionId, { name: region }] of regions)
        families.set('ringcache_region_errors_total', node.calls.failuresByRegion.get(regionId) ?? 0, {
          region,
        })
      // OVERLOADED is exported even at 0, so that monitoring can distinguish "no refusals" from "no data".
      for (const [code, count] of new Map([['OVERLOADED', 0], ...node.calls.refusalsByCode]))
        families.set('ringcache_refusals_total', count, { code })
    },
  }
}
