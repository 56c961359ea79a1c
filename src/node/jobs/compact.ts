/**
 * The engine stores entries in a log of memory segments, where overwritten and deleted records remain as dead bytes. A
 * node compacts its log automatically once the dead bytes exceed a tenth of the log plus two segments. This job
 * compacts on each node where they exceed a configured share, and also releases the emptied segments.
 */

import type { CallHandler } from '../../control/node-calls.ts'
import type { JobContext, JobKind, JobSpec } from '../../jobs/job-kind.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError } from '../../kernel/errors.ts'
import { STEP_BYTES, type WorkScheduler } from '../../kernel/timing/work-scheduler.ts'
import type { DataPlane } from '../../server/data-plane.ts'
import { type FanOutPorts, runOnEachNode, WORK_SLICE_MS, type WorkReply } from './fan-out.ts'

export const COMPACT = 'compact'

interface CompactRequest {
  readonly threshold: number
  readonly isDryRun: boolean
  readonly state?: CompactState
}

interface CompactState {
  readonly deadBytesBefore: number
  readonly deadBytes: number
  readonly logBytesBefore: number
  readonly logBytes: number
  /** Whether the dead bytes exceeded the threshold when the job began. */
  readonly isWorking: boolean
}

/** Compaction continues down to this fraction of the threshold, so that the next writes stay below the threshold. */
const TARGET_FRACTION = 0.5

export function compactJob(ports: FanOutPorts): JobKind {
  return {
    kind: COMPACT,
    async run(context: JobContext): Promise<string> {
      const threshold = thresholdOf(context.spec)
      const { isDryRun } = context
      const statesByNode = await runOnEachNode<CompactState>(ports, context, COMPACT, { threshold, isDryRun })
      const texts = [...statesByNode].map(([nodeId, state]) => `${nodeId} ${textOf(state, isDryRun)}`)
      return texts.join('; ')
    },
  }
}

/** Creates the handler that compacts this node's memory. The node that runs the job calls it. */
export function compactHandler(
  clock: Clock,
  work: WorkScheduler,
  plane: () => DataPlane | undefined,
): CallHandler {
  return async (request, signal): Promise<WorkReply<CompactState>> => {
    const { threshold, isDryRun, state } = request as CompactRequest
    const engine = plane()?.engine
    if (engine === undefined) throw new CacheError('NOT_READY', 'the node is still starting')
    const deadRatio = (): number => engine.deadBytes / Math.max(1, engine.stats.logBytes)
    const initialState = state ?? {
      deadBytesBefore: engine.deadBytes,
      logBytesBefore: engine.stats.logBytes,
      isWorking: deadRatio() > threshold,
    }
    const { deadBytesBefore, logBytesBefore } = initialState
    let isDone = isDryRun || !initialState.isWorking
    const untilMs = clock.monotonicMs() + WORK_SLICE_MS
    while (!isDone && clock.monotonicMs() < untilMs && !signal.aborted) {
      if (work.isSliceOver()) await work.turn('compaction')
      isDone = engine.compact(STEP_BYTES) === 0 || deadRatio() <= threshold * TARGET_FRACTION
    }
    // The engine keeps emptied segments for later writes. Unless they are released, the job may free no memory.
    if (initialState.isWorking && !isDryRun) engine.releaseIdle()
    const { deadBytes } = engine
    const { logBytes } = engine.stats
    const newState = {
      deadBytesBefore,
      logBytesBefore,
      deadBytes,
      logBytes,
      isWorking: initialState.isWorking,
    }
    return { isDone, state: newState }
  }
}

function textOf(state: CompactState, isDryRun: boolean): string {
  const { deadBytesBefore, logBytesBefore, deadBytes, logBytes, isWorking } = state
  const initialPercent = percent(deadBytesBefore, logBytesBefore)
  if (!isWorking) return `${initialPercent} dead: nothing to do`
  if (isDryRun) return `${initialPercent} dead: would compact`
  return `${initialPercent} dead, now ${percent(deadBytes, logBytes)}`
}

function percent(part: number, whole: number): string {
  return `${whole === 0 ? 0 : Math.round((100 * part) / whole)} %`
}

function thresholdOf({ threshold }: JobSpec): number {
  if (typeof threshold === 'number' && threshold > 0 && threshold < 1) return threshold
  throw new CacheError('CONFIGURATION', 'compact needs a threshold between 0 and 1, such as 0.3')
}
