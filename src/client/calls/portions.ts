/**
 * Sends the operations of one call in portions, so that a call of a million keys neither fills the queue of pending
 * operations nor holds the event loop.
 *
 * A few portions are under way at a time. Each begins in an event-loop turn of its own and has the whole timeout of the
 * call. After a failure no further portion is sent, and the call ends when those under way have ended.
 */

import type { Scheduler } from '../../kernel/scheduler.ts'
import { nextTurn, sleep } from '../../kernel/timing/sleep.ts'
import { overloadedError, type PendingBudget } from './pending.ts'

/** Most operations in a portion. */
export const PORTION_MAX = 1024
/** The most portions that are under way at a time. */
const CONCURRENT_MAX = 4
/** The size of a portion is adjusted so that its results take about this many bytes. */
const PORTION_BYTES = 512 * 1024
/** How often to look for room among the pending operations, in milliseconds. */
const ROOM_POLL_INTERVAL_MS = 5

/** A portion that was sent. */
export interface Portion {
  readonly count: number
  /** Whether nothing is left to send. False if that is not known yet. */
  readonly isLast: boolean
  /** Resolves with the bytes received. */
  readonly end: Promise<number>
}

export interface PortionLimits {
  readonly pending: PendingBudget
  readonly scheduler: Scheduler
  /** How long to wait for room among the pending operations. The first portion does not wait. */
  readonly timeoutMs: number
}

/**
 * @param sendNext sends at most `countMax` operations; returns undefined when nothing is left
 * @param mayHaveLargeResults whether results may be large: then the first portion is sent alone, to learn their size
 * @throws CacheError OVERLOADED when there is no room, or what `sendNext` or a portion rejects with
 */
export async function sendInPortions(
  { pending, scheduler, timeoutMs }: PortionLimits,
  sendNext: (countMax: number) => Promise<Portion | undefined>,
  mayHaveLargeResults = true,
): Promise<void> {
  const inFlight: Portion[] = []
  let concurrency = mayHaveLargeResults ? 1 : CONCURRENT_MAX
  let countMax = PORTION_MAX
  let hasNext = true
  let waitLeftMs = 0
  try {
    while (hasNext || inFlight.length > 0) {
      // While other portions are in flight, keep one portion's worth of `maxPending` free for other calls.
      const room = pending.max - pending.count - (inFlight.length > 0 ? PORTION_MAX : 0)
      if (hasNext && inFlight.length < concurrency && room > 0) {
        const portion = await sendNext(Math.min(countMax, room))
        if (portion === undefined) {
          hasNext = false
          continue
        }
        // The failure is reported when the portion is awaited below. Until then it must not count as unhandled.
        portion.end.catch(() => {})
        inFlight.push(portion)
        waitLeftMs = timeoutMs
        hasNext = !portion.isLast
        // A node in this process answers synchronously, so without this pause the call would block the event loop.
        if (hasNext) await nextTurn(scheduler)
        continue
      }
      const oldestPortion = inFlight.shift()
      if (oldestPortion !== undefined) {
        const bytesPerOperation = Math.max(1, (await oldestPortion.end) / oldestPortion.count)
        countMax = Math.min(PORTION_MAX, Math.max(1, Math.floor(PORTION_BYTES / bytesPerOperation)))
        concurrency = CONCURRENT_MAX
        continue
      }
      if (waitLeftMs <= 0) throw overloadedError(pending)
      waitLeftMs -= ROOM_POLL_INTERVAL_MS
      await sleep(scheduler, ROOM_POLL_INTERVAL_MS)
    }
  } finally {
    await Promise.allSettled(inFlight.map(({ end }) => end))
  }
}
