/**
 * After a timeout, an abort or a lost stream, the client stops waiting for a write that it has sent. The node may still
 * receive this *unconfirmed* attempt, which could then overwrite a later write. So no further write of the key is sent
 * until one of these things has happened to the attempt:
 *
 * - its answer has arrived after all,
 * - the node has welcomed a newer stream of the same kind (operations or bulk), which makes it close the older one,
 * - its node has moved to another link, which waits until the stream is closed (connection/stream-fences.ts), or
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
  /** The attempts by connection and request id. A connection is identified by its `PendingRing`. */
  readonly #attemptsByRing = new Map<PendingRing, Map<number, UnconfirmedWrite>>()
  readonly #onAttemptEnded: (queue: KeyQueue<PendingOperation>, isAnswered: boolean) => void

  /** @param onAttemptEnded called for each of a write's key queues when an unconfirmed attempt has ended */
  constructor(onAttemptEnded: (queue: KeyQueue<PendingOperation>, isAnswered: boolean) => void) {
    this.#onAttemptEnded = onAttemptEnded
  }

  /** Records that the client has stopped waiting for the answer to the write's last attempt. */
  add(write: PendingOperation): void {
    const { ring, requestId, link, partition, partitionEpoch } = write
    if (ring === undefined || write.hasEnded) return
    const attempts = this.#attemptsByRing.get(ring) ?? new Map<number, UnconfirmedWrite>()
    if (attempts.has(requestId)) return
    // An uncontended write has no queue yet. It needs one now, so that later writes of the key wait.
    write.region.queueOf(write.key)
    const queues: KeyQueue<PendingOperation>[] = []
    for (let entry = write.entry; entry !== undefined; entry = entry.nextKeyEntry) queues.push(entry.queue)
    for (const queue of queues) queue.unconfirmedAttempts++
    write.countUnconfirmed(1)
    this.#attemptsByRing.set(
      ring,
      attempts.set(requestId, { write, link, partition, partitionEpoch, queues }),
    )
  }

  end(ring: PendingRing, requestId: number, isAnswered: boolean): void {
    const attempts = this.#attemptsByRing.get(ring)
    const attempt = attempts?.get(requestId)
    if (attempts === undefined || attempt === undefined) return
    attempts.delete(requestId)
    if (attempts.size === 0) this.#attemptsByRing.delete(ring)
    attempt.write.countUnconfirmed(-1)
    for (const queue of attempt.queues) {
      queue.unconfirmedAttempts--
      this.#onAttemptEnded(queue, isAnswered)
    }
  }

  /** Ends all attempts of a connection, because its earlier streams are closed. */
  endAll(ring: PendingRing): void {
    for (const requestId of this.#attemptsByRing.get(ring)?.keys() ?? []) this.end(ring, requestId, false)
  }

  /** Ends the attempts for which `isFenced` is true, as when a new topology keeps them from taking effect. */
  endWhere(isFenced: (attempt: UnconfirmedWrite) => boolean): void {
    for (const [ring, attempts] of this.#attemptsByRing)
      for (const [requestId, attempt] of attempts) if (isFenced(attempt)) this.end(ring, requestId, false)
  }
}
