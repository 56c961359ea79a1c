/**
 * Queues published messages for one client. A slow client must not delay others or fill the node's memory, so new
 * messages are dropped when its queue is full. The client is told how many messages each subscription lost.
 *
 * Messages share the stream with the results of operations. They are written in small frames, and only while the
 * stream's buffer has space, so that a result never waits behind the whole queue. A large message is sent in pieces,
 * one in each turn of the event loop.
 */

import { ByteWriter } from '../../kernel/bytes.ts'
import { ALLOWANCE_BYTES, type ConnectionShare, type Holder } from '../../kernel/memory/connection-budget.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { beginFrame, FrameType, sendFrame } from '../../wire/frames.ts'
import { NO_CHANNEL, Signal, writeMessageStart } from '../../wire/messages.ts'
import type { FrameStream } from '../../wire/transport.ts'
import { ENTRY_OVERHEAD_BYTES, type SharedMessage } from './shared-messages.ts'

/** The most bytes of messages that may wait for one client. */
const OUTBOX_BYTES_MAX = 4 * 1024 * 1024
/** A client may queue this many bytes even if others have used up the budget, unless it lags while messages are rationed. */
const GUARANTEED_BYTES = 128 * 1024
/** A frame is closed when its body reaches this size, in bytes. */
const FRAME_BYTES_TARGET = 48 * 1024
const PIECE_BYTES = 64 * 1024
/** Replaces both sizes while the budget is congested, so that a frame which has to wait fits into the allowance. */
const CONGESTED_BYTES = ALLOWANCE_BYTES - 2048

/** One subscription of a client, as its node knows it. */
export interface StreamSubscription {
  /** Chosen by the client, unique on its stream. */
  readonly id: number
  readonly outbox: MessageOutbox
  /** The number of lost messages that have not been reported to the client yet. */
  lost: number
}

interface QueueEntry {
  readonly subscription: StreamSubscription
  /** Undefined if this entry only reports the number of `lost` messages. */
  readonly message: SharedMessage | undefined
  readonly lost: number
}

/** All outboxes build their frames here. A frame is copied when it is sent. */
const writer = new ByteWriter(256)

export class MessageOutbox implements Holder {
  /** Messages count apart from their connections, because subscribers share them. */
  readonly heldBytes = 0
  readonly host: string
  readonly #stream: FrameStream
  readonly #scheduler: Pick<Scheduler, 'endOfTurn' | 'nextTurn'>
  readonly #share: ConnectionShare
  #queue: QueueEntry[] = []
  #queuedBytes = 0
  /** How much of the first large message has been sent. */
  #piecesBytes = 0
  /** Subscriptions that lost messages of which the client does not know yet. */
  readonly #subscriptionsWithLoss = new Set<StreamSubscription>()
  #isFlushScheduled = false
  /** Whether nothing is sent until the stream's buffer has drained or, with `#awaitsRoom`, the budget has room. */
  #isBlocked = false
  #awaitsRoom = false
  #isClosed = false
  readonly #runScheduledFlush = (): void => {
    this.#isFlushScheduled = false
    this.#send()
  }

  /** @param host the client's host, against whose quota the subscriptions count */
  constructor(
    stream: FrameStream,
    share: ConnectionShare,
    scheduler: Pick<Scheduler, 'endOfTurn' | 'nextTurn'>,
    host = '',
  ) {
    this.host = host
    this.#stream = stream
    this.#share = share
    this.#scheduler = scheduler
    share.add(this)
  }

  /** Queues a message. If there is no room, it is lost for this subscription. */
  add(subscription: StreamSubscription, message: SharedMessage): void {
    if (this.#isClosed) return
    const queuedBytes = this.#queuedBytes + message.bytes.length + ENTRY_OVERHEAD_BYTES
    if (queuedBytes > ALLOWANCE_BYTES) {
      if (queuedBytes > this.#bytesMax()) {
        this.lose(subscription)
        return
      }
      this.#share.budget.noteQueue('clients', this.#queuedBytes, queuedBytes)
    }
    if (subscription.lost > 0) this.#reportLoss(subscription)
    this.#queue.push({ subscription, message, lost: 0 })
    message.retain(this.#isBlocked)
    this.#queuedBytes = queuedBytes
    this.#flushSoon()
  }

  lose(subscription: StreamSubscription): void {
    subscription.lost++
    this.#subscriptionsWithLoss.add(subscription)
    // The loss must be reported even if no other message is queued.
    this.#flushSoon()
  }

  /**
   * Sends the waiting messages ahead of a response. A client may unsubscribe as soon as its PUBLISH is answered, and
   * must have its own message by then. Only a large message, and those behind it, may arrive later.
   */
  flush(): void {
    if (this.#queue.length === 0 || this.#isBlocked) return
    this.#stream.join?.()
    this.#send()
  }

  /** The buffer of the stream has room again. */
  drained(): void {
    if (!this.#isBlocked) return
    this.#isBlocked = false
    this.#send()
  }

  proceed(): void {
    if (this.#awaitsRoom) this.drained()
  }

  close(): void {
    this.#isClosed = true
    this.#share.remove(this)
    for (const { message } of this.#queue) message?.release()
    this.#queue = []
    this.#share.budget.noteQueue('clients', this.#queuedBytes, 0)
    this.#queuedBytes = 0
    this.#subscriptionsWithLoss.clear()
  }

  #bytesMax(): number {
    const { budget } = this.#share
    if (budget.publishedBytes <= budget.publishedBytesMax) return OUTBOX_BYTES_MAX
    return this.#isBlocked && budget.isRationed ? ALLOWANCE_BYTES : GUARANTEED_BYTES
  }

  /** Queues the number of lost messages, in the place where they are missing. */
  #reportLoss(subscription: StreamSubscription): void {
    this.#queue.push({ subscription, message: undefined, lost: subscription.lost })
    subscription.lost = 0
    this.#subscriptionsWithLoss.delete(subscription)
  }

  #flushSoon(): void {
    if (this.#isFlushScheduled || this.#isBlocked) return
    this.#isFlushScheduled = true
    this.#scheduler[this.#piecesBytes > 0 ? 'nextTurn' : 'endOfTurn'](this.#runScheduledFlush)
  }

  #send(): void {
    if (this.#isClosed) return
    let next = 0
    while (!this.#isBlocked) {
      if (next === this.#queue.length) {
        // Report the remaining losses now, because the next message may be a long time away.
        for (const subscription of [...this.#subscriptionsWithLoss]) this.#reportLoss(subscription)
        if (next === this.#queue.length) break
      }
      next = this.#sendFrame(next)
      if (this.#piecesBytes > 0) break
    }
    if (this.#piecesBytes > 0) this.#flushSoon()
    this.#queue.splice(0, next)
  }

  /** Sends a frame with the messages from `first` on. @returns the index of the first message that did not fit */
  #sendFrame(first: number): number {
    const { isCongested } = this.#share.budget
    const formerBytes = this.#queuedBytes
    beginFrame(writer, FrameType.message)
    let next = first
    while (
      next < this.#queue.length &&
      writer.length < (isCongested ? CONGESTED_BYTES : FRAME_BYTES_TARGET)
    ) {
      const { subscription, message, lost } = this.#queue[next] as QueueEntry
      this.#awaitsRoom = (message?.bytes.length ?? 0) > ALLOWANCE_BYTES && !this.#share.mayGrow()
      if (this.#awaitsRoom) break
      writer.varint(subscription.id)
      if (message?.isLarge !== true) {
        writer.varint(lost)
        if (message !== undefined) writer.raw(message.bytes)
      } else if (!this.#writePiece(message, isCongested ? CONGESTED_BYTES : PIECE_BYTES)) break
      next++
      if (message === undefined) continue
      this.#queuedBytes -= message.bytes.length + ENTRY_OVERHEAD_BYTES
      message.release()
    }
    if (formerBytes > ALLOWANCE_BYTES) this.#share.budget.noteQueue('clients', formerBytes, this.#queuedBytes)
    const isEmpty = this.#awaitsRoom && next === first
    this.#isBlocked = isEmpty || !sendFrame(this.#stream, writer) || this.#awaitsRoom
    return next
  }

  /** Writes the next piece of a large message, or reports its loss. @returns whether the message is done */
  #writePiece({ bytes: start, value }: SharedMessage, bytesMax: number): boolean {
    writer.varint(value === undefined ? 1 : 0)
    if (value !== undefined) {
      const bytes = Math.min(bytesMax, value.totalBytes - this.#piecesBytes)
      const isLast = this.#piecesBytes + bytes === value.totalBytes
      if (isLast) writer.raw(start)
      else {
        writeMessageStart(writer, 0, 0, NO_CHANNEL)
        writer.uint8(Signal.piece)
      }
      writer.varint(bytes)
      for (const view of value.views(this.#piecesBytes, bytes)) writer.raw(view)
      this.#piecesBytes += bytes
      if (!isLast) return false
    }
    this.#piecesBytes = 0
    return true
  }
}
