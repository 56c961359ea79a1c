/** Statistics of a region, summed over the nodes. */

import { CacheError } from '../../kernel/errors.ts'
import { applicationHitRatio } from '../../kernel/hit-ratio.ts'
import { Opcode } from '../../wire/operations.ts'
import type { CallDescription } from '../calls/described-call.ts'
import type { Link } from '../calls/pending.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import type { RegionHandle } from '../calls/target.ts'
import type { CallOptions } from '../options/client-options.ts'

const COUNTERS = [
  'hits',
  'misses',
  'entries',
  'bytes',
  'evictions',
  'expirations',
  'sets',
  'deletes',
  'nearHits',
  'nearAbsent',
] as const
type Counter = (typeof COUNTERS)[number]

export type NodeStats = { readonly node: string } & { readonly [name in Counter]: number }

export type Stats = { readonly [name in Counter]: number } & {
  /** The share of hits among the reads that reached a node, 0..1; 0 without reads. */
  readonly hitRate: number
  /**
   * The share of hits among all reads, including those that the near caches of all clients answered. `nearHits` counts
   * the near-cache answers, and `nearAbsent` counts the near-cache answers that found no entry. Both counts are
   * estimated from a sample.
   */
  readonly applicationHitRate: number
  /**
   * Reads of this client that were misses because the value did not fit a schema or version. Nodes count them as hits.
   */
  readonly mismatches: number
  readonly nodes: readonly NodeStats[]
  /** Nodes that did not answer. The sums do not include them. */
  readonly missing: readonly string[]
}

/** Sums the statistics of the nodes that answer. Rejects if none does. */
export async function regionStats(calls: RegionCalls, options: CallOptions | undefined): Promise<Stats> {
  const { core, region } = calls
  const links = core.router.nodes
  core.near?.reportHits()
  const answers = await Promise.allSettled(
    links.map(async (link) =>
      parseNodeStats(link.name, await calls.request(describeStats(region, link), options)),
    ),
  )
  const nodes: NodeStats[] = []
  const missing: string[] = []
  answers.forEach((answer, index) => {
    if (answer.status === 'fulfilled') nodes.push(answer.value)
    else missing.push(links[index]?.name ?? '')
  })
  const failure = answers.find((answer) => answer.status === 'rejected')
  if (nodes.length === 0 && failure !== undefined) throw failure.reason
  return sumStats(nodes, missing, core.status.mismatchesOf(region.name))
}

/** STATS reads one node's statistics for a region, as JSON text. */
function describeStats(region: RegionHandle, link: Link): CallDescription<string> {
  return {
    operation: 'stats',
    opcode: Opcode.stats,
    link,
    region,
    at: 0,
    address: 'region',
    read: (r) => r.text(1024 * 1024),
  }
}

/** @throws CacheError PROTOCOL_ERROR when the text is not a JSON object. */
function parseNodeStats(node: string, text: string): NodeStats {
  let parsed: unknown
  try {
    parsed = JSON.parse(text)
  } catch (cause) {
    throw new CacheError('PROTOCOL_ERROR', `node ${node} sent statistics that are not JSON`, { cause, node })
  }
  if (typeof parsed !== 'object' || parsed === null) {
    throw new CacheError('PROTOCOL_ERROR', `node ${node} sent statistics that are no object`, { node })
  }
  const fields = parsed as Record<string, unknown>
  const counters = COUNTERS.map((name) => [name, typeof fields[name] === 'number' ? fields[name] : 0])
  return { node, ...(Object.fromEntries(counters) as Record<Counter, number>) }
}

function sumStats(nodes: readonly NodeStats[], missing: readonly string[], mismatches: number): Stats {
  const sum = Object.fromEntries(
    COUNTERS.map((name) => [name, nodes.reduce((total, node) => total + node[name], 0)]),
  ) as Record<Counter, number>
  const reads = sum.hits + sum.misses
  return {
    ...sum,
    hitRate: reads === 0 ? 0 : sum.hits / reads,
    applicationHitRate: applicationHitRatio(sum) ?? 0,
    mismatches,
    nodes,
    missing,
  }
}
