/**
 * Decides whether an operation may be sent while earlier ones of its key are unanswered
 * (docs/internals/decisions/0039-the-order-of-a-clients-calls.md).
 *
 * Such pipelining is allowed if the operation uses the same stream as the earlier operations that it conflicts with,
 * and lists their request ids. The node executes the operation only after it has logged the outcomes of those earlier
 * operations, so that their retries cannot come out differently. Otherwise the node sends the operation back
 * unexecuted.
 *
 * The outcome of a write that changes something is always logged. Other answers are logged only on request, because
 * that costs as much as a write: a read asks for it if several writes wait behind it, and a write once its queue has
 * had an operation sent back.
 */

import { needsPrimary } from '../../wire/operations.ts'
import type { Link } from '../calls/pending.ts'
import type { QueueEntry } from './key-queue.ts'
import type { PendingOperation } from './pending-operation.ts'

/** The most earlier reads that one write names. Each takes up to four bytes of the frame. */
const FOLLOWED_READS_MAX = 2048

/**
 * A read's answer is logged only if at least this many writes wait behind it. A single write waits for the answer
 * instead, which delays it by a round trip but costs less.
 */
const WAITING_WRITES_MIN = 2

/** Where an operation is about to be sent. */
export interface Route {
  readonly link: Link
  readonly partitionEpoch: number
}

/**
 * Returns whether the operation may be sent now, and lists in `operation.predecessors` the earlier operations to name.
 * @param route undefined to assume that it goes where the earlier operations went
 */
export function mayBeSent(operation: PendingOperation, route: Route | undefined): boolean {
  operation.predecessors = undefined
  for (let entry = operation.entry; entry !== undefined; entry = entry.nextKeyEntry)
    if (!queueAllowsSending(entry, route)) return false
  return true
}

/**
 * Whether the node has to log this operation's answer, so that later operations on the key can be pipelined behind it.
 */
export function needsLoggedAnswer({ operation, queue, writesBefore }: QueueEntry<PendingOperation>): boolean {
  if (operation.access === 'write') return queue.round > 0 && operation.call.lane === 'operations'
  const waitingWrites = queue.writesEntered - writesBefore
  return (
    waitingWrites >= WAITING_WRITES_MIN && operation.access === 'read' && needsPrimary(operation.readKind)
  )
}

function queueAllowsSending(entry: QueueEntry<PendingOperation>, route: Route | undefined): boolean {
  const { operation, queue, earlierWrite } = entry
  if (queue.backgroundStores > 0) return false
  // A read that a follower may answer can be stale anyway, so it need not wait for earlier operations.
  if (!needsPrimary(operation.readKind)) return true
  if (queue.firstHeld !== undefined && queue.firstHeld.operation.number < operation.number) return false
  if (operation.access === 'write') {
    if (queue.unconfirmedAttempts > 0 || (earlierWrite !== undefined && !queue.hasRoomFor(entry)))
      return false
    for (let read = entry.previous; read !== undefined && read !== earlierWrite; read = read.previous)
      if (!maySendBehindRead(operation, read, route)) return false
  }
  return earlierWrite === undefined || tryPipelineBehind(operation, earlierWrite, route)
}

/** Whether the write may be sent before the read is answered. */
function maySendBehindRead(
  write: PendingOperation,
  entry: QueueEntry<PendingOperation>,
  route: Route | undefined,
): boolean {
  const read = entry.operation
  if (!needsPrimary(read.readKind)) return true
  const hasRoom = (write.predecessors?.length ?? 0) < FOLLOWED_READS_MAX
  if (read.access === 'read') return read.isRecorded && hasRoom && tryPipelineBehind(write, entry, route)
  // A fetch (the read of `getOrSet`) may wait at the node for a loader, and no write should wait that long. The write
  // lists the fetch only so that the node sends the write back if the fetch has yet to read a large value.
  if (hasRoom && !write.wasSentBack) tryPipelineBehind(write, entry, route)
  return read.isUnderWay
}

/** Adds the earlier operation to `operation.predecessors`. Returns false if the node could not keep the two in order. */
function tryPipelineBehind(
  operation: PendingOperation,
  entry: QueueEntry<PendingOperation>,
  route: Route | undefined,
): boolean {
  const earlier = entry.operation
  if (operation.call.lane !== 'operations' || earlier.call.lane !== 'operations') return false
  if (earlier.hasSteps || entry.round !== entry.queue.round || !earlier.isUnderWay) return false
  if (route !== undefined && (route.link !== earlier.link || route.partitionEpoch !== earlier.partitionEpoch))
    return false
  operation.predecessors ??= []
  operation.predecessors.push(earlier)
  return true
}
