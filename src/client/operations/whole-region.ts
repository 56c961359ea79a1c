/** Implements `clear`, and the pacing of calls that send a request to each partition of a region. */

import { toCacheError } from '../../kernel/errors.ts'
import type { Topology } from '../../topology/topology.ts'
import { Flag } from '../../wire/operations.ts'
import { errorOfCall } from '../calls/call-error.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { replicationOf } from '../calls/replication.ts'
import { RegionHandle } from '../calls/target.ts'
import { durabilityCode, type WriteOptions } from '../options/client-options.ts'
import { removeOrRepeat } from '../removals/failed-removals.ts'
import type { Removal } from '../removals/removal.ts'
import { invalidateAfterWrites } from '../searches/earlier-writes.ts'
import { allAnswers, partitionsWithKeys } from '../searches/search.ts'
import { describeClear } from './clear-request.ts'

/**
 * How a call paces itself through the partitions of a region. After each step it pauses for as long as the step took,
 * up to `pauseMsMax`, to leave the nodes time for other calls.
 */
export interface Pacing {
  /** The number of partitions in one step, which are asked concurrently. */
  readonly partitions: number
  /** Whether partitions with the same replicas are put into the same step, so that they share network messages. */
  readonly groupsByReplicas: boolean
  readonly pauseMsMax: number
  /** The target duration of the call. Steps grow if it would take longer, as with many partitions or distant nodes. */
  readonly targetDurationMs: number
}

/** A clear takes small steps, because each partition deletes all of its entries. */
const CLEAR_PACING: Pacing = {
  partitions: 16,
  groupsByReplicas: false,
  pauseMsMax: 5,
  targetDurationMs: Number.POSITIVE_INFINITY,
}
/** A clear at other sites can take large steps, because each local partition only logs a small record. */
const OTHER_SITES_PACING: Pacing = { ...CLEAR_PACING, partitions: 128, groupsByReplicas: true }
const STEP_PARTITIONS_MAX = 128
const CLEAR: Removal = { kind: 'clear', name: '', staleMs: 0 }

/** Clears the region and resolves to the number of deleted entries. On failure, the error's `done` has that number. */
export async function clearRegion(calls: RegionCalls, options: WriteOptions | undefined): Promise<number> {
  const { core, region, defaults } = calls
  let removedCount = 0
  try {
    const durability =
      options?.durability === undefined ? defaults.durability : durabilityCode(options.durability)
    const replication = replicationOf(options)
    const clearPartitions = async (): Promise<undefined> => {
      core.near?.onBulkWrite(region)
      const allPartitions = region.partitions(core.router.topology)
      // Skip the search for non-empty partitions if all fit into one step, which is cheaper and keeps the order of
      // calls. Also skip it with the option `replication`, which a search cannot enforce.
      const partitions =
        allPartitions.length <= CLEAR_PACING.partitions || replication > 0
          ? allPartitions
          : await partitionsWithKeys(calls, 'clear', region.prefixBytes, durability, options)
      const clear = describeClear(region, durability, replication)
      await forEachPartitionPaced(calls, partitions, CLEAR_PACING, async (partition) => {
        const count = await calls.request({ ...clear, at: partition }, options)
        removedCount += count
      })
      core.near?.onBulkWrite(region)
    }
    const removedAfterwards = await removeOrRepeat(calls, 'clear', [CLEAR], options, () =>
      invalidateAfterWrites(calls, { prefix: region.prefix }, options, clearPartitions),
    )
    return removedCount + removedAfterwards
  } catch (error) {
    throw errorOfCall(toCacheError(error), { operation: 'clear', done: removedCount })
  }
}

/**
 * Asks the other sites, which are the clusters that the region is replicated to, to remove the keys with this prefix.
 */
export function clearAtOtherSites(
  calls: RegionCalls,
  prefix: string,
  options: WriteOptions | undefined,
): Promise<void> {
  const { core, region, defaults } = calls
  const prefixedRegion = new RegionHandle(region.name, region.prefix + prefix)
  const clear = describeClear(prefixedRegion, defaults.durability, 0, Flag.elsewhere)
  const partitions = region.partitions(core.router.topology)
  return forEachPartitionPaced(calls, partitions, OTHER_SITES_PACING, async (partition) => {
    await calls.request({ ...clear, at: partition }, options)
  })
}

/**
 * Runs `action` on each partition, in paced steps.
 * @throws the error of a failed partition. Other partitions may have been changed by then.
 */
export async function forEachPartitionPaced(
  { core }: RegionCalls,
  selectedPartitions: readonly number[],
  pacing: Pacing,
  action: (partition: number) => Promise<void>,
): Promise<void> {
  const { topology } = core.router
  const allPartitions = [...selectedPartitions]
  const partitionCount = allPartitions.length
  if (pacing.groupsByReplicas)
    allPartitions.sort(
      (a, b) =>
        replicaOf(topology, a, 0) - replicaOf(topology, b, 0) ||
        replicaOf(topology, a, 1) - replicaOf(topology, b, 1),
    )
  const dueMs = core.clock.nowMs() + pacing.targetDurationMs
  let stepSize = pacing.partitions
  let previousStepMs = 0
  for (let from = 0; from < partitionCount;) {
    const partitions = allPartitions.slice(from, from + stepSize)
    const startMs = core.clock.nowMs()
    await allAnswers(partitions.map(action))
    from += stepSize
    const pauseMs = Math.min(pacing.pauseMsMax, core.clock.nowMs() - startMs)
    if (pauseMs > 0 && from < partitionCount) await core.pause(pauseMs)
    const nowMs = core.clock.nowMs()
    // Estimate from the faster of the last two steps, so that one outlier does not enlarge the steps.
    const neededStepSize =
      ((partitionCount - from) * Math.min(previousStepMs, nowMs - startMs)) /
      Math.max(pacing.targetDurationMs / 8, dueMs - nowMs)
    stepSize = Math.max(
      pacing.partitions,
      Math.min(Math.round(neededStepSize), 2 * stepSize, STEP_PARTITIONS_MAX),
    )
    previousStepMs = nowMs - startMs
  }
}

/** Returns a replica's node index. Rank 0 is the primary, and rank 1 the follower that completes its quorum. */
function replicaOf({ partitions, nodes }: Topology, partition: number, rank: number): number {
  return partitions[partition]?.inSync[rank] ?? nodes.length
}
