/**
 * Runs each occurrence of a schedule in only one of the processes that share the schedule.
 *
 * An occurrence is identified by its planned time, on which all processes agree even if their clocks differ. Each
 * process waits for the job's lock. The lock holder runs the occurrence unless a marker entry shows that it has already
 * run, and writes the marker afterwards. Runs therefore never overlap, and a process that wakes late finds the marker.
 * If the holder dies or stops, the next holder runs the occurrence again.
 *
 * A failed run also writes its marker, because otherwise every process would try the failing database in turn.
 */

import type { Schedule } from '../jobs/schedule.ts'
import { CacheError } from '../kernel/errors.ts'
import { type Retry, retrying } from '../kernel/timing/retrying.ts'
import { sleep } from '../kernel/timing/sleep.ts'
import type { Services } from './services.ts'

export interface SharedJob {
  readonly name: string
  /**
   * The key of the job's lock. It is also the key prefix of the entries that record which scheduled runs have finished.
   */
  readonly key: string
  readonly schedule: Schedule
  /**
   * Runs the job for one scheduled time, and never rejects. The signal `lost` aborts when another process may have
   * taken the job's lock.
   */
  run(plannedMs: number, lost: AbortSignal): Promise<void>
}

/**
 * How long the cache remembers that a scheduled run has finished. The clocks of processes must not differ by more than
 * this, or a late process would repeat the run.
 */
const MARKER_TTL_MS = 86_400_000
/**
 * The longest sleep before the wall clock is read again. Timers follow the monotonic clock, and would miss a change of
 * the wall clock.
 */
const SLEEP_MS_MAX = 60_000
/** The retry policy for a scheduled run. If the cluster is unavailable, the run is retried for about a minute. */
const RETRY: Retry = {
  firstMs: 1000,
  maxMs: 30_000,
  // An error with an unknown outcome is retried too. Losing the job's lock is such an error.
  goesOn: ({ retryable, outcome }, retries) => (retryable || outcome === 'unknown') && retries < 6,
}

/**
 * Runs the job at its scheduled times until the signal aborts. Occurrences that become due during a run are skipped.
 */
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

/** Sleeps until the wall clock reaches `wallMs`. @throws CacheError ABORTED */
export async function sleepUntil(services: Services, wallMs: number, signal: AbortSignal): Promise<void> {
  const { clock, background } = services
  while (clock.wallMs() < wallMs)
    await sleep(background, Math.min(SLEEP_MS_MAX, Math.ceil(wallMs - clock.wallMs())), signal)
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

/**
 * Adds a hint about the option `stateRegion` to the error, if the error means that the warmer cannot keep its own state
 * in the current region.
 */
export function withAdvice(error: unknown): unknown {
  const codes = ['UNKNOWN_REGION', 'PERMISSION_DENIED', 'INVALID_ARGUMENT', 'UNSUPPORTED']
  if (!(error instanceof CacheError && codes.includes(error.code))) return error
  const text = `${error.message}. Warming needs a plain region for its keys ringcache:warming:*: name one with the option stateRegion`
  return new CacheError(error.code, text, { cause: error })
}
