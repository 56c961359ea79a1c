/**
 * Chooses the order in which a small answer to WATCH reads the partitions. The node keeps no state between the requests
 * of a watch, so the choices are random.
 *
 * Most answers read the partitions in ascending order, as those of the full size do. One busy partition could fill all of
 * them, so some are shuffled. Changing only the first partition would not do, because the one right after a busy
 * partition would hardly ever come before it.
 *
 * The backlog overruns the partitions of a lagging client one after the other, and each gap makes the application read
 * its keys again. So overrun partitions come last, and are reported together once an answer has room for them. A few
 * answers begin with them, so that full answers cannot hide a gap for long.
 */

import { type Random, shuffled, uniform } from '../../kernel/random.ts'

const SHUFFLED_SHARE = 1 / 4
const GAPS_FIRST_SHARE = 1 / 64

/** Returns the indexes from 0 to `count` − 1. */
export function readingOrder(count: number, random: Random, isOverrun: (index: number) => boolean): number[] {
  const readable: number[] = []
  const overrun: number[] = []
  for (let index = 0; index < count; index++) {
    if (isOverrun(index)) overrun.push(index)
    else readable.push(index)
  }
  if (uniform(random) < SHUFFLED_SHARE) shuffled(readable, random)
  if (overrun.length === 0) return readable
  return uniform(random) < GAPS_FIRST_SHARE ? overrun.concat(readable) : readable.concat(overrun)
}
