/**
 * Frees the memory of dead (overwritten or deleted) records, on each node where they exceed a given share of the log. A
 * node compacts by itself once the dead bytes exceed a tenth of the log plus two segments. This job goes further, and
 * releases the emptied segments.
 */

import type { CallHandler } from '../../control/node-calls.ts'
import type { JobContext, JobKind, JobSpec } from '../../jobs/job-kind.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { nextTurn } from '../../kernel/sleep.ts'
import type { DataPlane } from '../../server/data-plane.ts'
import { SHARE_MS, type Share, type SharedWorkPorts, shareOut } from './fan-out.ts'

export const COMPACT = 'compact'

interface Request {
  readonly threshold: number
  readonly isDryRun: boolean
  readonly state?: State
}

interface State {
  readonly deadBytesBefore: number
  readonly deadBytes: number
  readonly logBytesBefore: number
  readonly logBytes: number
  /** Whether the dead bytes exceeded the threshold when the job began. */
  readonly isWorking: boolean
}

/** Bytes examined or copied per turn of the event loop: below a millisecond. */
const BYTES_PER_TURN = 256 * 1024
/** Compaction continues down to this fraction of the threshold, so that the next write does not exceed it again. */
const GOAL = 0.5

export function compactJob(ports: SharedWorkPorts): JobKind {
  return {
    kind: COMPACT,
    async run(context: JobContext): Promise<string> {
      const threshold = thresholdOf(context.spec)
      const { isDryRun } = context
      const shares = await shareOut<State>(ports, context, COMPACT, { threshold, isDryRun })
      const texts = [...shares].map(([nodeId, state]) => `${nodeId} ${textOf(state, isDryRun)}`)
      return texts.join('; ')
    },
  }
}

/** Creates the handler that compacts this node's memory when the job's owner calls it. */
export function compactShare(
  clock: Clock,
  scheduler: Scheduler,
  plane: () => DataPlane | undefined,
): CallHandler {
  return async (asked, signal): Promise<Share<State>> => {
    const { threshold, isDryRun, state } = asked as Request
    const engine = plane()?.engine
    if (engine === undefined) throw new CacheError('NOT_READY', 'the node is still starting')
    const dead = (): number => engine.deadBytes / Math.max(1, engine.stats.logBytes)
    const before = state ?? {
      deadBytesBefore: engine.deadBytes,
      logBytesBefore: engine.stats.logBytes,
      isWorking: dead() > threshold,
    }
    const { deadBytesBefore, logBytesBefore } = before
    let isDone = isDryRun || !before.isWorking
    const untilMs = clock.monotonicMs() + SHARE_MS
    while (!isDone && clock.monotonicMs() < untilMs && !signal.aborted) {
      isDone = engine.compact(BYTES_PER_TURN) === 0 || dead() <= threshold * GOAL
      await nextTurn(scheduler)
    }
    // The engine keeps emptied segments for later writes. Unless they are released, the job may free no memory.
    if (before.isWorking && !isDryRun) engine.releaseIdle()
    const { deadBytes } = engine
    const { logBytes } = engine.stats
    const now = { deadBytesBefore, logBytesBefore, deadBytes, logBytes, isWorking: before.isWorking }
    return { isDone, state: now }
  }
}

function textOf(state: State, isDryRun: boolean): string {
  const { deadBytesBefore, logBytesBefore, deadBytes, logBytes, isWorking } = state
  const before = percent(deadBytesBefore, logBytesBefore)
  if (!isWorking) return `${before} dead: nothing to do`
  if (isDryRun) return `${before} dead: would compact`
  return `${before} dead, now ${percent(deadBytes, logBytes)}`
}

function percent(part: number, whole: number): string {
  return `${whole === 0 ? 0 : Math.round((100 * part) / whole)} %`
}

function thresholdOf({ threshold }: JobSpec): number {
  if (typeof threshold === 'number' && threshold > 0 && threshold < 1) return threshold
  throw new CacheError('CONFIGURATION', 'compact needs a threshold between 0 and 1, such as 0.3')
}
