/**
 * Removes entries that have not been written for a long time, whatever their time to live. Each node scans the
 * partitions of which it is primary, and replicates the removals like expiries. A partition whose primary changes
 * during the scan is left for the next run.
 */

import type { NodeCalls } from '../../control/node-calls.ts'
import type { JobContext, JobKind, JobSpec } from '../../jobs/job-kind.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError } from '../../kernel/errors.ts'
import * as is from '../../kernel/shapes.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import type { WorkScheduler } from '../../kernel/timing/work-scheduler.ts'
import type { DataPlane } from '../../server/data-plane.ts'
import { type FanOutPorts, runOnEachNode, WORK_SLICE_MS } from './fan-out.ts'

interface CleanupSpec {
  readonly olderThanMs: number
  /** The names of the regions to clean. An empty list means all regions. */
  readonly regions: readonly string[]
}

interface CleanupPorts {
  readonly clock: Clock
  readonly work: WorkScheduler
  plane(): DataPlane | undefined
}

const isScanState = is.recordOf({
  /** The scan continues at this partition and `hash`. */
  partition: is.count,
  hash: is.number,
  /** `seen` and `removed` count entries, and `skipped` counts partitions. */
  seen: is.count,
  removed: is.count,
  skipped: is.count,
})
const TOPIC = {
  name: 'cleanup',
  request: { beforeMs: is.figure, regions: is.texts, isDryRun: is.flag, state: is.optional(isScanState) },
  reply: { isDone: is.flag, state: isScanState },
}

const INITIAL_STATE = { partition: 0, hash: 0, seen: 0, removed: 0, skipped: 0 }
const HASH_END = 2 ** 32
/** Each removal takes time on the followers too, so the job pauses after this many, also on an idle node. */
const REMOVALS_PER_PAUSE = 256
const REMOVAL_PAUSE_MS = 5

export function cleanupJob(ports: FanOutPorts, clock: Clock): JobKind {
  return {
    kind: TOPIC.name,
    async run(context: JobContext): Promise<string> {
      const { olderThanMs, regions } = cleanupSpec(context.spec)
      const { isDryRun } = context
      const beforeMs = clock.wallMs() - olderThanMs
      const regionNames = ports.topology()?.regions.map(({ name }) => name) ?? []
      const unknownRegion = regions.find((name) => !regionNames.includes(name))
      if (unknownRegion !== undefined)
        throw new CacheError(
          'UNKNOWN_REGION',
          `there is no region ${unknownRegion}; there are ${regionNames.join(', ')}`,
        )
      const statesByNode = await runOnEachNode(ports, context, TOPIC, { beforeMs, regions, isDryRun })
      const sum = { seen: 0, removed: 0, skipped: 0 }
      for (const { seen, removed, skipped } of statesByNode.values()) {
        sum.seen += seen
        sum.removed += removed
        sum.skipped += skipped
      }
      const verb = isDryRun ? 'would remove' : 'removed'
      const skippedText =
        sum.skipped === 0 ? '' : `; ${sum.skipped} partitions were moving and wait for the next run`
      return `${verb} ${sum.removed} of ${sum.seen} entries on ${statesByNode.size} nodes${skippedText}`
    },
  }
}

/** Serves the call that cleans this node's partitions. The node that runs the job makes that call. */
export function serveCleanup(calls: NodeCalls, { clock, work, plane }: CleanupPorts): void {
  calls.serve(TOPIC, async ({ beforeMs, regions, isDryRun, state = INITIAL_STATE }, signal) => {
    const { engine, replicator, topology } = plane() ?? throwNotReady()
    const regionIds = new Set(
      topology.regions
        .filter(({ name }) => regions.length === 0 || regions.includes(name))
        .map(({ regionId }) => regionId as number),
    )
    const partitions = engine.partitions().filter((p) => p >= state.partition && engine.isPrimary(p))
    const untilMs = clock.monotonicMs() + WORK_SLICE_MS
    let { seen, removed, skipped } = state
    for (const partition of partitions) {
      let hash = partition === state.partition ? state.hash : 0
      while (hash < HASH_END) {
        if (clock.monotonicMs() >= untilMs || signal.aborted)
          return { isDone: false, state: { partition, hash, seen, removed, skipped } }
        if (work.isSliceOver()) await work.turn('expiry')
        // The engine may have dropped the partition.
        if (!engine.hasPartition(partition)) break
        const page = replicator.expiryAndEviction.removeOlder(
          partition,
          hash,
          beforeMs,
          (id) => regionIds.has(id),
          isDryRun,
        )
        if (page === undefined) {
          skipped++
          break
        }
        hash = page.nextHash
        seen += page.seen
        removed += page.removed
        if (!isDryRun && removed % REMOVALS_PER_PAUSE < page.removed)
          await sleep(work.scheduler, REMOVAL_PAUSE_MS)
      }
    }
    return { isDone: true, state: { partition: 0, hash: 0, seen, removed, skipped } }
  })
}

function cleanupSpec(spec: JobSpec): CleanupSpec {
  const { olderThanMs, regions } = spec
  if (typeof olderThanMs !== 'number' || !(olderThanMs > 0))
    throw new CacheError('CONFIGURATION', 'a cleanup needs olderThan, such as 7d')
  const names = Array.isArray(regions) ? regions.filter((name) => typeof name === 'string') : []
  return { olderThanMs, regions: names }
}

function throwNotReady(): never {
  throw new CacheError('NOT_READY', 'the node is still starting')
}
