/**
 * The messages that wait for one client. A client that reads too slowly loses the newest ones and is told how many, for
 * each of its subscriptions. So it neither slows others down nor fills the memory of the node.
 *
 * Messages share the stream with results. Frames are small and wait here, not in the stream, so that a result never
 * waits behind more than the buffer of the stream.
 */

import { ByteWriter } from '../../kernel/bytes.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { beginFrame, FrameType, sendFrame } from '../../wire/frames.ts'
import type { FrameStream } from '../../wire/transport.ts'

/** The most bytes of messages that may wait for one client. */
const OUTBOX_BYTES_MAX = 4 * 1024 * 1024
/**
 * A client may queue this many bytes even if the shared room is full, so that slow clients cause no loss for others.
 */
const OWN_BYTES = 128 * 1024
/** The memory that a waiting message takes besides its own bytes. */
const ENTRY_BYTES = 64
/** A frame is closed when its body reaches this size, in bytes. */
const FRAME_BYTES_TARGET = 48 * 1024

/** The room for messages that wait, shared by all clients of a node. */
export interface MessageRoom {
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

interface Waiting {
  readonly subscription: StreamSubscription
  /** Undefined if this entry only reports the number of `lost` messages. */
  readonly message: Uint8Array | undefined
  readonly lost: number
}

export class MessageOutbox {
  readonly host: string
  readonly #stream: FrameStream
  readonly #scheduler: Pick<Scheduler, 'endOfTurn'>
  readonly #writer = new ByteWriter(256)
  #room: MessageRoom | undefined
  #waiting: Waiting[] = []
  #heldBytes = 0
  /** Subscriptions that lost messages of which the client does not know yet. */
  readonly #lossy = new Set<StreamSubscription>()
  #isDue = false
  /** Whether the stream's buffer is full. Nothing is sent until it drains. */
  #isBlocked = false
  #isClosed = false
  readonly #flush = (): void => {
    this.#isDue = false
    this.#send()
  }

  /** @param host address of the client, for which its subscriptions are counted */
  constructor(stream: FrameStream, scheduler: Pick<Scheduler, 'endOfTurn'>, host = '') {
    this.host = host
    this.#stream = stream
    this.#scheduler = scheduler
  }

  /** Queues an encoded message. If there is no room, it is lost for this subscription. */
  add(subscription: StreamSubscription, message: Uint8Array, room: MessageRoom): void {
    if (this.#isClosed) return
    this.#room = room
    const bytes = message.length + ENTRY_BYTES
    const heldBytes = this.#heldBytes + bytes
    if (heldBytes > OUTBOX_BYTES_MAX || (heldBytes > OWN_BYTES && room.heldBytes + bytes > room.bytesMax)) {
      subscription.lost++
      this.#lossy.add(subscription)
      // The loss must be reported even if no other message is queued.
      this.#flushSoon()
      return
    }
    if (subscription.lost > 0) this.#reportLoss(subscription)
    // A message shares its buffer with others. Copy it if it may wait long, so that the buffer can be freed.
    this.#waiting.push({ subscription, message: this.#isBlocked ? message.slice() : message, lost: 0 })
    this.#hold(bytes)
    this.#flushSoon()
  }

  /**
   * Sends the waiting messages ahead of a response. A client may unsubscribe as soon as its PUBLISH is answered, and
   * must have its own message by then.
   */
  flush(): void {
    if (this.#waiting.length === 0 || this.#isBlocked) return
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
    this.#hold(-this.#heldBytes)
    this.#waiting = []
    this.#lossy.clear()
  }

  #hold(bytes: number): void {
    this.#heldBytes += bytes
    if (this.#room !== undefined) this.#room.heldBytes += bytes
  }

  /** Queues the number of lost messages, in the place where they are missing. */
  #reportLoss(subscription: StreamSubscription): void {
    this.#waiting.push({ subscription, message: undefined, lost: subscription.lost })
    subscription.lost = 0
    this.#lossy.delete(subscription)
  }

  #flushSoon(): void {
    if (this.#isDue || this.#isBlocked) return
    this.#isDue = true
    this.#scheduler.endOfTurn(this.#flush)
  }

  #send(): void {
    if (this.#isClosed) return
    let next = 0
    while (!this.#isBlocked) {
      if (next === this.#waiting.length) {
        // Report the remaining losses now, because the next message may be a long time away.
        for (const subscription of [...this.#lossy]) this.#reportLoss(subscription)
        if (next === this.#waiting.length) break
      }
      next = this.#sendFrame(next)
    }
    this.#waiting.splice(0, next)
  }

  /** Sends a frame with the messages from `first` on. @returns the index of the first message that did not fit */
  #sendFrame(first: number): number {
    const w = this.#writer
    beginFrame(w, FrameType.message)
    let next = first
    while (next < this.#waiting.length && w.length < FRAME_BYTES_TARGET) {
      const { subscription, message, lost } = this.#waiting[next++] as Waiting
      w.varint(subscription.id)
      w.varint(lost)
      if (message === undefined) continue
      w.raw(message)
      this.#hold(-message.length - ENTRY_BYTES)
    }
    this.#isBlocked = !sendFrame(this.#stream, w)
    return next
  }
}
