/**
 * Sends the operations of one call in portions, so that a call of a million keys neither fills the queue of pending
 * operations nor holds the event loop.
 *
 * A few portions are under way at a time. Each begins in an event-loop turn of its own and has the whole timeout of the
 * call. After a failure no further portion is sent, and the call ends when those under way have ended.
 */

import type { Scheduler } from '../../kernel/scheduler.ts'
import { nextTurn, sleep } from '../../kernel/sleep.ts'
import { overloaded, type PendingBudget } from './pending.ts'

/** Most operations in a portion. */
export const PORTION_MAX = 1024
/** The most portions that are under way at a time. */
const CONCURRENT_MAX = 4
/** The size of a portion is adjusted so that its results take about this many bytes. */
const PORTION_BYTES = 512 * 1024
/** How often to look for room among the pending operations, in milliseconds. */
const ROOM_CHECK_MS = 5

/** A portion that was sent. */
export interface Portion {
  readonly count: number
  /** Whether nothing is left to send. False if that is not known yet. */
  readonly isLast: boolean
  /** Resolves with the bytes received. */
  readonly end: Promise<number>
}

export interface Pace {
  readonly pending: PendingBudget
  readonly scheduler: Scheduler
  /** How long to wait for room among the pending operations. The first portion does not wait. */
  readonly timeoutMs: number
}

/**
 * @param next sends at most `countMax` operations; returns undefined when nothing is left
 * @param hasResults whether results may be large: then the first portion is sent alone, to learn their size
 * @throws CacheError OVERLOADED when there is no room, or what `next` or a portion rejects with
 */
export async function sendInPortions(
  { pending, scheduler, timeoutMs }: Pace,
  next: (countMax: number) => Promise<Portion | undefined>,
  hasResults = true,
): Promise<void> {
  const underWay: Portion[] = []
  let ahead = hasResults ? 1 : CONCURRENT_MAX
  let countMax = PORTION_MAX
  let hasNext = true
  let waitLeftMs = 0
  try {
    while (hasNext || underWay.length > 0) {
      // Portions that are sent ahead leave room for other calls, also when `maxPending` is small.
      const room = pending.max - pending.count - (underWay.length > 0 ? PORTION_MAX : 0)
      if (hasNext && underWay.length < ahead && room > 0) {
        const portion = await next(Math.min(countMax, room))
        if (portion === undefined) {
          hasNext = false
          continue
        }
        // The failure is reported when the portion is awaited below. Until then it must not count as unhandled.
        portion.end.catch(() => {})
        underWay.push(portion)
        waitLeftMs = timeoutMs
        hasNext = !portion.isLast
        // A node in this process answers synchronously, so without this pause the call would block the event loop.
        if (hasNext) await nextTurn(scheduler)
        continue
      }
      const first = underWay.shift()
      if (first !== undefined) {
        const bytesPerOperation = Math.max(1, (await first.end) / first.count)
        countMax = Math.min(PORTION_MAX, Math.max(1, Math.floor(PORTION_BYTES / bytesPerOperation)))
        ahead = CONCURRENT_MAX
        continue
      }
      if (waitLeftMs <= 0) throw overloaded(pending)
      waitLeftMs -= ROOM_CHECK_MS
      await sleep(scheduler, ROOM_CHECK_MS)
    }
  } finally {
    await Promise.allSettled(underWay.map(({ end }) => end))
  }
}
