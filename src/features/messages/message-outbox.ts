/**
 * Queues published messages for one client. A slow client must not delay others or fill the node's memory, so new
 * messages are dropped when its queue is full. The client is told how many messages each subscription lost.
 *
 * Messages share the stream with the results of operations. They are written in small frames, and only while the
 * stream's buffer has space, so that a result never waits behind the whole queue. A large message is sent in pieces,
 * one in each turn of the event loop.
 */

import { ByteWriter } from '../../kernel/bytes.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { beginFrame, FrameType, sendFrame } from '../../wire/frames.ts'
import { NO_CHANNEL, Signal, writeMessageStart } from '../../wire/messages.ts'
import type { FrameStream } from '../../wire/transport.ts'
import type { LargeMessage } from './large-messages.ts'

/** The most bytes of messages that may wait for one client. */
const OUTBOX_BYTES_MAX = 4 * 1024 * 1024
/** A client may queue this many bytes even if slow clients have used up the shared budget. */
const GUARANTEED_BYTES = 128 * 1024
/** The memory that a waiting message takes besides its own bytes. */
const ENTRY_OVERHEAD_BYTES = 64
/** A frame is closed when its body reaches this size, in bytes. */
const FRAME_BYTES_TARGET = 48 * 1024
const PIECE_BYTES = 64 * 1024

/** The memory budget for queued messages, shared by all clients of a node. */
export interface MessageBudget {
  readonly bytesMax: number
  heldBytes: number
}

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
  readonly message: Uint8Array | undefined
  readonly lost: number
  /** If it is set, `message` is only its start. */
  readonly large?: LargeMessage | undefined
}

const copies = new WeakMap<Uint8Array, Uint8Array>()

/**
 * Copies a message that shares its buffer with others, so that the buffer can be freed. All subscribers get the same
 * copy, because one for each could take more memory in a burst than a full node has left.
 */
function forLongWait(message: Uint8Array): Uint8Array {
  if (message.length === message.buffer.byteLength) return message
  const copy = copies.get(message) ?? message.slice()
  copies.set(message, copy)
  return copy
}

export class MessageOutbox {
  readonly host: string
  readonly #stream: FrameStream
  readonly #scheduler: Pick<Scheduler, 'endOfTurn' | 'nextTurn'>
  readonly #writer = new ByteWriter(256)
  #budget: MessageBudget | undefined
  #queue: QueueEntry[] = []
  #heldBytes = 0
  /** How much of the first large message has been sent. */
  #piecesBytes = 0
  /** Subscriptions that lost messages of which the client does not know yet. */
  readonly #subscriptionsWithLoss = new Set<StreamSubscription>()
  #isFlushScheduled = false
  /** Whether the stream's buffer is full. Nothing is sent until it drains. */
  #isBlocked = false
  #isClosed = false
  readonly #runScheduledFlush = (): void => {
    this.#isFlushScheduled = false
    this.#send()
  }

  /** @param host the client's host, against whose quota the subscriptions count */
  constructor(stream: FrameStream, scheduler: Pick<Scheduler, 'endOfTurn' | 'nextTurn'>, host = '') {
    this.host = host
    this.#stream = stream
    this.#scheduler = scheduler
  }

  /** Queues an encoded message. If there is no room, it is lost for this subscription. */
  add(
    subscription: StreamSubscription,
    message: Uint8Array,
    budget: MessageBudget,
    large?: LargeMessage,
  ): void {
    if (this.#isClosed) return
    this.#budget = budget
    const bytes = message.length + ENTRY_OVERHEAD_BYTES
    const heldBytes = this.#heldBytes + bytes
    if (
      heldBytes > OUTBOX_BYTES_MAX ||
      (heldBytes > GUARANTEED_BYTES && budget.heldBytes + bytes > budget.bytesMax)
    ) {
      this.lose(subscription)
      return
    }
    if (subscription.lost > 0) this.#reportLoss(subscription)
    this.#queue.push({
      subscription,
      message: this.#isBlocked ? forLongWait(message) : message,
      lost: 0,
      large,
    })
    large?.retain()
    this.#addHeldBytes(bytes)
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

  close(): void {
    this.#isClosed = true
    this.#addHeldBytes(-this.#heldBytes)
    for (const { large } of this.#queue) large?.release()
    this.#queue = []
    this.#subscriptionsWithLoss.clear()
  }

  #addHeldBytes(bytes: number): void {
    this.#heldBytes += bytes
    if (this.#budget !== undefined) this.#budget.heldBytes += bytes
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
    const w = this.#writer
    beginFrame(w, FrameType.message)
    let next = first
    while (next < this.#queue.length && w.length < FRAME_BYTES_TARGET) {
      const { subscription, message, lost, large } = this.#queue[next] as QueueEntry
      w.varint(subscription.id)
      if (large === undefined) {
        w.varint(lost)
        if (message !== undefined) w.raw(message)
      } else if (!this.#writePiece(large)) break
      next++
      if (message !== undefined) this.#addHeldBytes(-message.length - ENTRY_OVERHEAD_BYTES)
    }
    this.#isBlocked = !sendFrame(this.#stream, w)
    return next
  }

  /** Writes the next piece of a large message, or reports its loss. @returns whether the message is done */
  #writePiece({ start, value, release }: LargeMessage): boolean {
    const w = this.#writer
    w.varint(value === undefined ? 1 : 0)
    if (value !== undefined) {
      const bytes = Math.min(PIECE_BYTES, value.totalBytes - this.#piecesBytes)
      const isLast = this.#piecesBytes + bytes === value.totalBytes
      if (isLast) w.raw(start)
      else {
        writeMessageStart(w, 0, 0, NO_CHANNEL)
        w.uint8(Signal.piece)
      }
      w.varint(bytes)
      for (const view of value.views(this.#piecesBytes, bytes)) w.raw(view)
      this.#piecesBytes += bytes
      if (!isLast) return false
    }
    this.#piecesBytes = 0
    release()
    return true
  }
}
