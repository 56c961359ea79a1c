/** Calls on a whole region: clear, invalidateTags and stats. */

import { CacheError, toCacheError } from '../kernel/errors.ts'
import { keeps } from '../kernel/rule-switch.ts'
import type { Duration } from '../kernel/units.ts'
import type { Topology } from '../topology/topology.ts'
import { TTL_MS_MAX } from '../wire/operations.ts'
import { errorOfCall, rejectWithCallers } from './calls/call-error.ts'
import { encodeTags } from './calls/mutation.ts'
import { ClearCall, InvalidateCall, StatsCall } from './calls/partition-calls.ts'
import type { RegionCalls } from './many-keys.ts'
import { type CallOptions, durabilityCode, parseTtlMs, type WriteOptions } from './options.ts'
import { type NodeStats, parseNodeStats, type Stats, sumStats } from './stats.ts'

/** How a call goes through the partitions of a region. After each step it rests as long, so that others find the nodes idle. */
interface Steps {
  /** Partitions that are asked at the same time. */
  readonly partitions: number
  /** Whether partitions of the same nodes go together, and share their messages. */
  readonly isGrouped: boolean
  readonly restMsMax: number
  /** Steps grow if the call would take longer: with many partitions, or with nodes that are far away. */
  readonly aimMs: number
}

/** Each partition deletes all of its entries. */
const CLEAR_STEPS: Steps = { partitions: 16, isGrouped: false, restMsMax: 5, aimMs: Number.POSITIVE_INFINITY }
/** Each partition logs a small record. More of them at once keep a node busy for so long that others wait. */
const INVALIDATION_STEPS: Steps = { partitions: 8, isGrouped: true, restMsMax: 2, aimMs: 700 }
const STEP_PARTITIONS_MAX = 128

/** Rejects with an error that says how many entries were deleted. */
export async function clearRegion(calls: RegionCalls, given: WriteOptions | undefined): Promise<number> {
  const { starter, region, defaults } = calls
  const { core } = starter
  let removed = 0
  core.near?.wroteMany(region)
  try {
    const options = starter.check('clear', given)
    const durability =
      options?.durability === undefined ? defaults.durability : durabilityCode(options.durability)
    await onEachPartition(calls, CLEAR_STEPS, (partition) =>
      starter
        .start(
          'clear',
          undefined,
          options,
          () => new ClearCall(region, partition, durability, core.budget(options)),
        )
        .then((count) => {
          removed += count
        }),
    )
    core.near?.wroteMany(region)
    return removed
  } catch (error) {
    return rejectWithCallers(errorOfCall(toCacheError(error), { operation: 'clear', done: removed }))
  }
}

export interface InvalidateTagsOptions extends CallOptions {
  /**
   * `'delete'` (default): the entries are gone. `'stale'`: they stay available for their grace period, to callers that
   * accept stale entries.
   */
  readonly mode?: 'delete' | 'stale'
  /** With `mode: 'stale'`: the longest time that they stay. Default: their whole grace period. */
  readonly expireAfter?: Duration
}

/** Once it has resolved, no read sees an older entry that carries one of the tags. */
export async function invalidateTags(
  calls: RegionCalls,
  tags: string | readonly string[],
  given: InvalidateTagsOptions | undefined,
): Promise<void> {
  const { starter, region } = calls
  const { core } = starter
  try {
    const options = starter.check('invalidateTags', given)
    const encoded = encodeTags(tags)
    if (encoded === undefined) return
    const graceMs = staleMs(options)
    const list = typeof tags === 'string' ? [tags] : [...tags]
    core.near?.invalidated(region, list)
    await onEachPartition(calls, INVALIDATION_STEPS, (partition) =>
      starter.start(
        'invalidateTags',
        undefined,
        options,
        () => new InvalidateCall(region, partition, encoded, graceMs, core.budget(options)),
      ),
    )
    core.near?.invalidated(region, list)
  } catch (error) {
    return rejectWithCallers(errorOfCall(toCacheError(error), { operation: 'invalidateTags' }))
  }
}

/** How long invalidated entries stay at most. 0: not at all. */
function staleMs(options: InvalidateTagsOptions | undefined): number {
  const mode: unknown = options?.mode ?? 'delete'
  const expireAfter = options?.expireAfter
  if (mode !== 'delete' && mode !== 'stale')
    throw new CacheError('INVALID_ARGUMENT', `mode is ${String(mode)}; give 'delete' or 'stale'`)
  if (mode === 'delete') {
    if (expireAfter === undefined) return 0
    throw new CacheError('INVALID_ARGUMENT', "expireAfter needs mode: 'stale'")
  }
  return expireAfter === undefined ? TTL_MS_MAX : parseTtlMs(expireAfter) || TTL_MS_MAX
}

/** @throws the error of one partition; then others may have been changed */
async function onEachPartition(
  { starter, region }: RegionCalls,
  steps: Steps,
  change: (partition: number) => Promise<void>,
): Promise<void> {
  const { core } = starter
  const { topology } = core.router
  const { firstPartition, partitionCount: end } = region.group(topology)
  const all = Array.from({ length: end }, (_, i) => firstPartition + i)
  if (steps.isGrouped)
    all.sort(
      (a, b) =>
        replicaOf(topology, a, 0) - replicaOf(topology, b, 0) ||
        replicaOf(topology, a, 1) - replicaOf(topology, b, 1),
    )
  const followsMoves = keeps(core.brokenRules, 'invalidation-by-partition')
  const isAsked = (partition: number): boolean =>
    followsMoves || replicaOf(core.router.topology, partition, 0) === replicaOf(topology, partition, 0)
  const dueMs = core.clock.nowMs() + steps.aimMs
  let count = steps.partitions
  let formerMs = 0
  for (let from = 0; from < end; ) {
    const partitions = all.slice(from, from + count).filter(isAsked)
    const startMs = core.clock.nowMs()
    const answers = await Promise.allSettled(partitions.map(change))
    const failures = answers.flatMap((answer) => (answer.status === 'rejected' ? [answer.reason] : []))
    // An unknown outcome says more than a known one.
    if (failures.length > 0)
      throw failures.find((failure) => toCacheError(failure).outcome === 'unknown') ?? failures[0]
    from += count
    const restMs = Math.min(steps.restMsMax, core.clock.nowMs() - startMs)
    if (restMs > 0 && from < end) await core.rest(restMs)
    const nowMs = core.clock.nowMs()
    // One slow step says little.
    const needed =
      ((end - from) * Math.min(formerMs, nowMs - startMs)) / Math.max(steps.aimMs / 8, dueMs - nowMs)
    count = Math.max(steps.partitions, Math.min(Math.round(needed), 2 * count, STEP_PARTITIONS_MAX))
    formerMs = nowMs - startMs
  }
}

/** @param rank 0: the primary; 1: the backup that completes its quorum */
function replicaOf({ partitions, nodes }: Topology, partition: number, rank: number): number {
  return partitions[partition]?.inSync[rank] ?? nodes.length
}

/** Sums the statistics of the nodes that answer. Rejects if none does. */
export async function regionStats(calls: RegionCalls, given: CallOptions | undefined): Promise<Stats> {
  const { starter, region } = calls
  const { core } = starter
  try {
    const options = starter.check('stats', given)
    const links = core.router.nodes
    const answers = await Promise.allSettled(
      links.map(async (link): Promise<NodeStats> => {
        const make = (): StatsCall => new StatsCall(region, link, core.budget(options))
        return parseNodeStats(link.name, await starter.start('stats', undefined, options, make))
      }),
    )
    const nodes: NodeStats[] = []
    const missing: string[] = []
    answers.forEach((answer, index) => {
      if (answer.status === 'fulfilled') nodes.push(answer.value)
      else missing.push(links[index]?.name ?? '')
    })
    const failure = answers.find((answer) => answer.status === 'rejected')
    if (nodes.length === 0 && failure !== undefined) throw failure.reason
    return sumStats(nodes, missing)
  } catch (error) {
    return rejectWithCallers(errorOfCall(toCacheError(error), { operation: 'stats' }))
  }
}
