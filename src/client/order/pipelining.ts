/**
 * Decides whether an operation may be sent while earlier ones of its key are unanswered
 * (docs/internals/decisions/0039-the-order-of-a-clients-calls.md).
 *
 * It may if it goes on the same stream, and names the earlier operations that it conflicts with. The node carries it out
 * only if it has logged their outcomes, so that their retries cannot come out differently. Otherwise it sends the operation back.
 *
 * The outcome of a write that changes something is always logged. Other answers are logged only on request, because that costs
 * as much as a write: a read asks for it if several writes wait behind it, and a write once its queue has had an operation sent back.
 */

import { FOLLOWS_VERSION, isOfPrimary } from '../../wire/operations.ts'
import type { Link } from '../calls/pending.ts'
import type { QueueEntry } from './key-queue.ts'
import type { PendingOperation } from './pending-operation.ts'

/** Most reads that one write names. Each takes up to four bytes of its frame. */
const FOLLOWED_READS_MAX = 2048

/** A single write waits for the reads before it. That delays it by a round trip, but costs less than recording them. */
const WAITING_WRITES_MIN = 2

/** Where an operation is about to be sent. */
export interface Route {
  readonly link: Link
  readonly partitionEpoch: number
}

/**
 * Notes in `operation.follows` what it has to name.
 * @param route undefined: wherever the earlier operations are
 */
export function mayBeSent(operation: PendingOperation, route: Route | undefined): boolean {
  operation.follows = undefined
  for (let entry = operation.entry; entry !== undefined; entry = entry.sibling)
    if (!isFree(entry, route)) return false
  return true
}

/** Whether later operations of its key need the answer in the log, to be sent behind it. */
export function needsRecord({ operation, queue, writesBefore }: QueueEntry<PendingOperation>): boolean {
  if (operation.access === 'write') return queue.round > 0 && operation.call.lane === 'operations'
  const waitingWrites = queue.writesEntered - writesBefore
  return waitingWrites >= WAITING_WRITES_MIN && operation.access === 'read' && isOfPrimary(operation.readKind)
}

function isFree(entry: QueueEntry<PendingOperation>, route: Route | undefined): boolean {
  const { operation, queue, earlierWrite } = entry
  if (queue.backgroundStores > 0) return false
  // A follower may lag, so its reads have no place in the order.
  if (!isOfPrimary(operation.readKind)) return true
  if (queue.firstHeld !== undefined && queue.firstHeld.operation.number < operation.number) return false
  if (operation.access === 'write') {
    if (queue.unconfirmed > 0 || (earlierWrite !== undefined && !queue.hasRoomFor(entry))) return false
    for (let read = entry.previous; read !== undefined && read !== earlierWrite; read = read.previous)
      if (!passes(operation, read, route)) return false
  }
  return earlierWrite === undefined || follow(operation, earlierWrite, route)
}

/** Whether the write may be sent before the read is answered. */
function passes(
  write: PendingOperation,
  entry: QueueEntry<PendingOperation>,
  route: Route | undefined,
): boolean {
  const read = entry.operation
  if (!isOfPrimary(read.readKind)) return true
  const hasRoom = (write.follows?.length ?? 0) < FOLLOWED_READS_MAX
  if (read.access === 'read') return read.isRecorded && hasRoom && follow(write, entry, route)
  // No write waits for a loader. It names the fetch only to come back if that has to read a large value first.
  if (hasRoom && !write.wasSentBack) follow(write, entry, route)
  return read.isUnderWay
}

/** Has the operation name the earlier one, if the node can keep their order. */
function follow(
  operation: PendingOperation,
  entry: QueueEntry<PendingOperation>,
  route: Route | undefined,
): boolean {
  const earlier = entry.operation
  if (operation.call.lane !== 'operations' || earlier.call.lane !== 'operations') return false
  if (earlier.hasSteps || entry.round !== entry.queue.round || !earlier.isUnderWay) return false
  if ((earlier.link?.protocolVersion ?? 0) < FOLLOWS_VERSION) return false
  if (route !== undefined && (route.link !== earlier.link || route.partitionEpoch !== earlier.partitionEpoch))
    return false
  operation.follows ??= []
  operation.follows.push(earlier)
  return true
}
