/**
 * Decides whether an operation may be sent while earlier ones of its key are pending
 * (docs/internals/decisions/0039-the-order-of-a-clients-calls.md).
 *
 * An operation is sent behind an unanswered write only on the same stream, and names that write. The node carries it out
 * only if it has logged the write, so that a retry of the write changes nothing. Otherwise it sends the operation back.
 *
 * A read leaves no trace, and its retry would show a later write. So a write waits for the reads before it, except for
 * those that have another correct answer, and those that may wait for a loader.
 */

import { FOLLOWS_VERSION, isOfPrimary, ReadCode } from '../../wire/operations.ts'
import type { Link } from '../calls/pending.ts'
import type { Place, Turn } from './lines.ts'

/** Most operations that one operation names. */
const FOLLOWED_MAX = 256

/** Where an operation is about to be sent. */
export interface Route {
  readonly link: Link
  readonly partitionEpoch: number
}

/**
 * Notes in `turn.follows` what it has to name.
 * @param route undefined: wherever the earlier operations are
 */
export function mayBeSent(turn: Turn, route: Route | undefined): boolean {
  turn.follows = undefined
  if (turn.isOvertaken && turn.source?.hasLeft === false) return false
  for (let place = turn.place; place !== undefined; place = place.sibling)
    if (!isFree(place, route)) return false
  return true
}

function isFree(place: Place, route: Route | undefined): boolean {
  const { turn, line, earlierWrite } = place
  if (line.stores > 0) return false
  // A replica may lag, so its reads have no place in the order.
  if (!isOfPrimary(turn.readKind)) return true
  if (line.firstHeld?.turn.isBefore(turn) === true) return false
  const isWrite = turn.access === 'write'
  for (const claim of line.region.claims)
    if (claim.rank < turn.rank && (isWrite || claim.isWrite) && claim.holds(line)) return false
  if (isWrite) {
    if (line.strays > 0) return false
    for (let read = place.previous; read !== undefined && read !== earlierWrite; read = read.previous)
      if (!passes(turn, read.turn, route)) return false
  }
  if (earlierWrite === undefined) return true
  const earlier = earlierWrite.turn
  if (turn.sentBackAfter?.includes(earlier.requestId) === true) return false
  return (!isWrite || line.hasRoomFor(place)) && follow(turn, earlier, route)
}

/** Whether the write may be sent before the read is answered. */
function passes(write: Turn, read: Turn, route: Route | undefined): boolean {
  if (!isOfPrimary(read.readKind)) return true
  if (!read.isUnderWay) return false
  const isNamed = write.sentBackAfter?.includes(read.requestId) === true
  if (read.access === 'fetch') {
    // Had the fetch been the cause, it would have been answered before the write came back.
    if (!isNamed) follow(write, read, route)
    return true
  }
  const { source } = read
  const hasAnswer =
    source !== undefined && read.readKind === ReadCode.primary && !(source.outcome instanceof Error)
  return hasAnswer && !isNamed && follow(write, read, route)
}

/** Has the turn name the earlier one, if the node can keep their order. */
function follow(turn: Turn, earlier: Turn, route: Route | undefined): boolean {
  if (turn.call.lane !== 'operations' || earlier.call.lane !== 'operations' || !earlier.isUnderWay)
    return false
  if ((earlier.link?.protocolVersion ?? 0) < FOLLOWS_VERSION) return false
  if (route !== undefined && (route.link !== earlier.link || route.partitionEpoch !== earlier.partitionEpoch))
    return false
  turn.follows ??= []
  // There is always room for a write.
  if (earlier.access !== 'write' && turn.follows.length >= FOLLOWED_MAX) return false
  turn.follows.push(earlier)
  return true
}
