/**
 * The engine stores entries in a log of memory segments, where overwritten and deleted records remain as dead bytes. A
 * node compacts its log automatically once the dead bytes exceed a tenth of the log plus two segments. This job
 * compacts on each node where they exceed a configured share, and also releases the emptied segments.
 */

import type { NodeCalls } from '../../control/node-calls.ts'
import type { JobContext, JobKind, JobSpec } from '../../jobs/job-kind.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError } from '../../kernel/errors.ts'
import * as is from '../../kernel/shapes.ts'
import { STEP_BYTES, type WorkScheduler } from '../../kernel/timing/work-scheduler.ts'
import type { DataPlane } from '../../server/data-plane.ts'
import { type FanOutPorts, runOnEachNode, WORK_SLICE_MS } from './fan-out.ts'

const STATE = {
  deadBytesBefore: is.number,
  deadBytes: is.number,
  logBytesBefore: is.number,
  logBytes: is.number,
  /** Whether the dead bytes exceeded the threshold when the job began. */
  isWorking: is.flag,
}
const TOPIC = {
  name: 'compact',
  request: { threshold: is.number, isDryRun: is.flag, state: is.optional(is.recordOf(STATE)) },
  reply: { isDone: is.flag, state: is.recordOf(STATE) },
}

/** Compaction continues down to this fraction of the threshold, so that the next writes stay below the threshold. */
const TARGET_FRACTION = 0.5

export function compactJob(ports: FanOutPorts): JobKind {
  return {
    kind: TOPIC.name,
    async run(context: JobContext): Promise<string> {
      const threshold = thresholdOf(context.spec)
      const { isDryRun } = context
      const statesByNode = await runOnEachNode(ports, context, TOPIC, { threshold, isDryRun })
      const texts = [...statesByNode].map(([nodeId, state]) => `${nodeId} ${textOf(state, isDryRun)}`)
      return texts.join('; ')
    },
  }
}

/** Serves the call that compacts this node's memory. The node that runs the job makes that call. */
export function serveCompaction(
  calls: NodeCalls,
  clock: Clock,
  work: WorkScheduler,
  plane: () => DataPlane | undefined,
): void {
  calls.serve(TOPIC, async ({ threshold, isDryRun, state }, signal) => {
    const engine = plane()?.engine
    if (engine === undefined) throw new CacheError('NOT_READY', 'the node is still starting')
    const deadRatio = (): number => engine.deadBytes / Math.max(1, engine.stats.logBytes)
    const initialState = state ?? {
      deadBytesBefore: engine.deadBytes,
      logBytesBefore: engine.stats.logBytes,
      isWorking: deadRatio() > threshold,
    }
    const { deadBytesBefore, logBytesBefore, isWorking } = initialState
    let isDone = isDryRun || !isWorking
    const untilMs = clock.monotonicMs() + WORK_SLICE_MS
    while (!isDone && clock.monotonicMs() < untilMs && !signal.aborted) {
      if (work.isSliceOver()) await work.turn('compaction')
      isDone = engine.compact(STEP_BYTES) === 0 || deadRatio() <= threshold * TARGET_FRACTION
    }
    // The engine keeps emptied segments for later writes. Unless they are released, the job may free no memory.
    if (isWorking && !isDryRun) engine.releaseIdle()
    const { deadBytes } = engine
    const { logBytes } = engine.stats
    return { isDone, state: { deadBytesBefore, logBytesBefore, deadBytes, logBytes, isWorking } }
  })
}

function textOf(state: is.Shaped<typeof STATE>, isDryRun: boolean): string {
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
