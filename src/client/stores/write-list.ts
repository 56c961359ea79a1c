/** Runs `mset` and `mdelete` of a region with a store. Each key is a separate write, and they are sent in portions. */

import { type MemberHandling, Members } from '../calls/members.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { PORTION } from './in-portions.ts'

/** A portion also ends when the client's pending values exceed this size. */
const PORTION_BYTES = 64 * 1024 * 1024

/**
 * @param handling its `sendEarly` is used to write each member of the list, and must not reject
 * @param check runs after each portion, and throws to stop the call
 */
export function writeList<T>(
  calls: RegionCalls,
  list: Iterable<T> | AsyncIterable<T>,
  handling: MemberHandling<T, Promise<void>>,
  check: () => void = () => {},
): Promise<void> {
  const members = new Members(calls, list, handling)
  const run = async (): Promise<void> => {
    const started: Promise<void>[] = []
    try {
      for (let isFull = true; isFull; ) {
        isFull = false
        const taking = members.take((member, early) => {
          started.push(early ?? members.submit(() => handling.sendEarly(member)))
          isFull = started.length === PORTION || calls.core.pending.bytes > PORTION_BYTES
          return !isFull
        })
        if (taking !== undefined) await taking
        await Promise.all(started.splice(0))
        check()
      }
    } catch (error) {
      await members.close()
      await Promise.all([...started, ...members.early])
      // Check again, so that the error also counts members that were sent ahead of their portion.
      check()
      throw error
    }
  }
  const running = run()
  members.reserve(running)
  return running
}
