/**
 * Runs each occurrence of a schedule in one process of all.
 *
 * An occurrence is named by its planned time, on which processes agree whatever their clocks say. Each process waits for the
 * job's lock. Its holder runs the occurrence unless there is a marker for it, and writes the marker afterwards. So runs
 * never overlap, a process that wakes late finds the marker, and if the holder dies or stops, the next one runs it anew.
 * A run that fails has its marker, too: otherwise every process would try the failing database in turn.
 */

import type { Schedule } from '../jobs/schedule.ts'
import { CacheError } from '../kernel/errors.ts'
import { type Retry, retrying } from '../kernel/retrying.ts'
import { sleep } from '../kernel/sleep.ts'
import type { Services } from './services.ts'

export interface SharedJob {
  readonly name: string
  /** The key of its lock, and the prefix of its markers. */
  readonly key: string
  readonly schedule: Schedule
  /** Never rejects. `lost` fires when another process may have the lock. */
  run(plannedMs: number, lost: AbortSignal): Promise<void>
}

/** The clocks of two processes may differ by so much. */
const MARKER_TTL_MS = 86_400_000
/** Timers follow the monotonic clock, so the wall clock is read again after this time. */
const NAP_MS = 60_000
/** An occurrence waits about a minute for a cluster that is away. */
const RETRY: Retry = {
  firstMs: 1000,
  maxMs: 30_000,
  // The unknown outcomes include a lost lock.
  goesOn: ({ retryable, outcome }, retries) => (retryable || outcome === 'unknown') && retries < 6,
}

/** Resolves when the signal fires. Occurrences that pass during a run are left out. */
export async function runOccurrences(services: Services, job: SharedJob, signal: AbortSignal): Promise<void> {
  const { clock } = services
  let plannedMs = job.schedule.next(clock.wallMs())
  while (plannedMs !== undefined && !signal.aborted) {
    try {
      await sleepUntil(services, plannedMs, signal)
      await runOnce(services, job, plannedMs, signal)
    } catch (error) {
      if (!signal.aborted) services.report(withAdvice(error), job.name)
    }
    plannedMs = job.schedule.next(Math.max(plannedMs, clock.wallMs()))
  }
}

/** @throws CacheError ABORTED */
export async function sleepUntil(services: Services, wallMs: number, signal: AbortSignal): Promise<void> {
  const { clock, background } = services
  while (clock.wallMs() < wallMs)
    await sleep(background, Math.min(NAP_MS, Math.ceil(wallMs - clock.wallMs())), signal)
}

async function runOnce(
  services: Services,
  job: SharedJob,
  plannedMs: number,
  signal: AbortSignal,
): Promise<void> {
  const { state, background, random } = services
  const marker = `${job.key}:${plannedMs}`
  let hasRun = false
  const runLocked = async ({ signal: lost }: { readonly signal: AbortSignal }): Promise<void> => {
    if (await state.has(marker, { read: 'primary' })) return
    if (!hasRun) await job.run(plannedMs, lost)
    if (signal.aborted || lost.aborted) return
    hasRun = true
    await state.set(marker, true, { ttl: MARKER_TTL_MS })
  }
  await retrying({ scheduler: background, random }, RETRY, signal, async () => {
    for (;;) {
      try {
        return await state.withLock(job.key, runLocked, { signal })
      } catch (error) {
        if (!(error instanceof CacheError && error.code === 'LOCK_TIMEOUT')) throw error
      }
    }
  })
}

/** Says what to do if the region for the state can't hold it. */
export function withAdvice(error: unknown): unknown {
  const codes = ['UNKNOWN_REGION', 'PERMISSION_DENIED', 'INVALID_ARGUMENT', 'UNSUPPORTED']
  if (!(error instanceof CacheError && codes.includes(error.code))) return error
  const text = `${error.message}. Warming needs a plain region for its keys ringcache:warming:*: name one with the option stateRegion`
  return new CacheError(error.code, text, { cause: error })
}
