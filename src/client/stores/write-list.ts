/**
 * Runs `mset` and `mdelete` of a region with a store. Each key is a separate write, and they are sent in portions. If a
 * later call needs one of the keys, that key is written early, ahead of its portion.
 */

import { type MemberHandling, Members } from '../calls/members.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { PORTION_KEYS_MAX } from './in-portions.ts'

/** A portion also ends when the client's pending values exceed this size. */
const PORTION_BYTES = 64 * 1024 * 1024

/**
 * @param handling its `sendEarly` is used to write each member of the list, and must not reject
 * @param throwIfFailed runs before each member and after each portion, and throws to stop the call
 */
export function writeList<T>(
  calls: RegionCalls,
  list: Iterable<T> | AsyncIterable<T>,
  handling: MemberHandling<T, Promise<void>>,
  throwIfFailed: () => void = () => {},
): Promise<void> {
  const members = new Members(calls, list, handling)
  const run = async (): Promise<void> => {
    const portionWrites: Promise<void>[] = []
    try {
      const pendingCheck = members.checkAll(calls.core.scheduler)
      if (pendingCheck !== undefined) await pendingCheck
      for (let isPortionFull = true; isPortionFull;) {
        isPortionFull = false
        const pendingTake = members.take((member, earlyWrite) => {
          if (earlyWrite === undefined) throwIfFailed()
          portionWrites.push(earlyWrite ?? members.submit(() => handling.sendEarly(member)))
          isPortionFull =
            portionWrites.length === PORTION_KEYS_MAX || calls.core.pending.bytes > PORTION_BYTES
          return !isPortionFull
        })
        if (pendingTake !== undefined) await pendingTake
        await Promise.all(portionWrites.splice(0))
        throwIfFailed()
      }
    } catch (error) {
      await members.close()
      await Promise.all([...portionWrites, ...members.early])
      // Check again, so that the error also counts members that were sent ahead of their portion.
      throwIfFailed()
      throw error
    }
  }
  const completion = run()
  members.reserve(completion)
  return completion
}
