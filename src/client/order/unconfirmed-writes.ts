/**
 * Attempts of writes that were sent, and whose answer the client no longer awaits: after a timeout, an abort or the
 * loss of the stream. The node may still receive such an attempt, so no further write of its key is sent until that is
 * impossible:
 *
 * - its answer has arrived after all,
 * - the node has welcomed a newer stream of the same kind (operations or bulk), which makes it close the older one, or
 * - its partition has another epoch, in which the node refuses it.
 *
 * Their number is bounded by the number of operations that can be pending on the streams.
 */

import type { Link, PendingRing } from '../calls/pending.ts'
import type { KeyQueue } from './key-queue.ts'
import type { PendingOperation } from './pending-operation.ts'

export interface UnconfirmedWrite {
  readonly write: PendingOperation
  readonly link: Link | undefined
  readonly partition: number
  readonly partitionEpoch: number
  readonly queues: readonly KeyQueue<PendingOperation>[]
}

export class UnconfirmedWrites {
  /** The attempts by connection, which its table of pending requests identifies, and then by request id. */
  readonly #all = new Map<PendingRing, Map<number, UnconfirmedWrite>>()
  readonly #ended: (queue: KeyQueue<PendingOperation>, isAnswered: boolean) => void

  /** @param ended called for each of a write's key queues when an unconfirmed attempt has ended */
  constructor(ended: (queue: KeyQueue<PendingOperation>, isAnswered: boolean) => void) {
    this.#ended = ended
  }

  /** Records that the client has stopped waiting for the answer to the write's last attempt. */
  add(write: PendingOperation): void {
    const { ring, requestId, link, partition, partitionEpoch } = write
    if (ring === undefined || write.hasEnded) return
    const ofRing = this.#all.get(ring) ?? new Map<number, UnconfirmedWrite>()
    if (ofRing.has(requestId)) return
    // An uncontended write has no queue yet. It needs one now, so that later writes of the key wait.
    write.region.queueOf(write.key)
    const queues: KeyQueue<PendingOperation>[] = []
    for (let entry = write.entry; entry !== undefined; entry = entry.sibling) queues.push(entry.queue)
    for (const queue of queues) queue.unconfirmed++
    write.countUnconfirmed(1)
    this.#all.set(ring, ofRing.set(requestId, { write, link, partition, partitionEpoch, queues }))
  }

  end(ring: PendingRing, requestId: number, isAnswered: boolean): void {
    const ofRing = this.#all.get(ring)
    const attempt = ofRing?.get(requestId)
    if (ofRing === undefined || attempt === undefined) return
    ofRing.delete(requestId)
    if (ofRing.size === 0) this.#all.delete(ring)
    attempt.write.countUnconfirmed(-1)
    for (const queue of attempt.queues) {
      queue.unconfirmed--
      this.#ended(queue, isAnswered)
    }
  }

  /** Ends all attempts of a connection, because its earlier streams are closed. */
  endAll(ring: PendingRing): void {
    for (const requestId of this.#all.get(ring)?.keys() ?? []) this.end(ring, requestId, false)
  }

  /** Ends the attempts for which `isOver` is true, as when a new topology keeps them from taking effect. */
  endWhere(isOver: (attempt: UnconfirmedWrite) => boolean): void {
    for (const [ring, ofRing] of this.#all)
      for (const [requestId, attempt] of ofRing) if (isOver(attempt)) this.end(ring, requestId, false)
  }
}
