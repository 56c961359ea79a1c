/**
 * Defines the numbers that each node sends to the coordinator (`Reading`), and combines them into the cluster-wide
 * value that an alert compares with its threshold (`Measurement`).
 */

import * as is from '../../kernel/shapes.ts'
import type { SiteLink } from '../../observability/cluster/site-links.ts'
import type { AlertRule } from '../../topology/alerts.ts'
import type { Topology } from '../../topology/topology.ts'

interface Counts {
  readonly hits: number
  readonly misses: number
  readonly evictions: number
}

export interface Reading {
  readonly nodeId: string
  /** The memory in use, as a share of `memory.limit`. */
  readonly memory: number
  /** Both lags are in seconds. */
  readonly replicationLag: number
  readonly eventLoopLag: number
  /** The recent rates per second. Regions without activity are left out. */
  readonly regions: readonly (Counts & { readonly name: string })[]
  /** The replication links from other clusters (sites), with their counts of the last minute. */
  readonly sites?: readonly SiteLink[]
}

const isRates = is.recordOf({ name: is.text, hits: is.figure, misses: is.figure, evictions: is.figure })
const LINK_FIGURES = { lagMs: is.figure, gaps: is.figure, conflicts: is.figure, dropped: is.figure }
export const isReading: is.Check<Reading> = is.recordOf<Reading>({
  nodeId: is.text,
  memory: is.figure,
  replicationLag: is.figure,
  eventLoopLag: is.figure,
  regions: is.listOf(isRates),
  sites: is.optional(is.listOf(is.recordWith<SiteLink>({ region: is.text, site: is.text, ...LINK_FIGURES }))),
})

export interface Measurement {
  readonly value: number
  /** The value in words, for the message of the alert. */
  readonly text: string
}

/** Rates are averaged over this many readings. */
const WINDOW_READINGS = 5
/** Below this read rate the hit ratio is too noisy for an alert. */
const READS_PER_SECOND_MIN = 10

/** Turns the counters of the regions into rates. */
export class RegionRates {
  readonly #history: { readonly atMs: number; readonly counts: ReadonlyMap<string, Counts> }[] = []

  next(counts: ReadonlyMap<string, Counts>, atMs: number): Reading['regions'] {
    const [oldestSample] = this.#history
    if (this.#history.push({ atMs, counts }) > WINDOW_READINGS) this.#history.shift()
    return [...counts].flatMap(([name, newCounts]) => {
      const oldCounts = oldestSample?.counts.get(name)
      if (oldestSample === undefined || oldCounts === undefined) return []
      const rate = (field: keyof Counts): number =>
        (1000 * Math.max(0, newCounts[field] - oldCounts[field])) / Math.max(1, atMs - oldestSample.atMs)
      const rates = { name, hits: rate('hits'), misses: rate('misses'), evictions: rate('evictions') }
      return rates.hits + rates.misses + rates.evictions > 0 ? [rates] : []
    })
  }
}

export function measurementOf(
  { metric, region }: AlertRule,
  readings: readonly Reading[],
  { nodes }: Topology,
): Measurement {
  const regions = readings
    .flatMap((one) => one.regions)
    .filter(({ name }) => region === '' || name === region)
  const sum = (field: keyof Counts): number => regions.reduce((total, one) => total + one[field], 0)
  const scopeText = region === '' ? 'the cluster' : `the region ${region}`
  const links = readings
    .flatMap(({ sites = [] }) => sites)
    .filter((one) => region === '' || one.region === region)
  const sumOverLinks = (field: 'gaps' | 'conflicts' | 'dropped', description: string): Measurement => {
    const value = links.reduce((total, link) => total + link[field], 0)
    return { value, text: `${description} in ${scopeText} within the last minute: ${value}` }
  }
  switch (metric) {
    case 'siteLag': {
      const [worst] = links.toSorted((a, b) => b.lagMs - a.lagMs)
      if (worst === undefined) return { value: 0, text: `no site sends to ${scopeText}` }
      const value = Math.round(worst.lagMs / 100) / 10
      return { value, text: `the region ${worst.region} is ${value} s behind the site ${worst.site}` }
    }
    case 'siteGaps':
      return sumOverLinks('gaps', 'partitions that missed changes of other sites')
    case 'siteConflicts':
      return sumOverLinks('conflicts', 'conflicts with other sites')
    case 'siteDrops':
      return sumOverLinks('dropped', 'dropped values of other sites')
    case 'nodesDown': {
      const failedIds = nodes.filter(({ state }) => state === 'failed').map(({ nodeId }) => nodeId)
      return { value: failedIds.length, text: `nodes that are down: ${failedIds.join(', ') || 'none'}` }
    }
    case 'evictionRate':
      return {
        value: sum('evictions'),
        text: `${scopeText} evicts ${sum('evictions').toFixed(1)} entries per second`,
      }
    case 'hitRatio': {
      const reads = sum('hits') + sum('misses')
      if (reads < READS_PER_SECOND_MIN)
        return { value: 1, text: `${scopeText} has too few reads for a hit ratio` }
      const value = sum('hits') / reads
      return { value, text: `the hit ratio of ${scopeText} is ${Math.round(100 * value)} %` }
    }
    default: {
      const [worst] = readings.toSorted((a, b) => b[metric] - a[metric])
      const value = worst?.[metric] ?? 0
      const lagText = `has ${metric === 'eventLoopLag' ? 'an event-loop' : 'a replication'} lag of ${value} s`
      return {
        value,
        text: `${worst?.nodeId} ${metric === 'memory' ? `uses ${Math.round(100 * value)} % of memory.limit` : lagText}`,
      }
    }
  }
}
