/**
 * The messages that wait for one client. A client that reads too slowly loses the newest ones and is told how many, for
 * each of its subscriptions. So it neither slows others down nor fills the memory of the node.
 *
 * Messages share the stream with results. Frames are small and wait here, not in the stream, so that a result never waits
 * behind more than the buffer of the stream.
 */

import { ByteWriter } from '../../kernel/bytes.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { beginFrame, FrameType, sendFrame } from '../../wire/frames.ts'
import type { FrameStream } from '../../wire/transport.ts'

/** Bytes of messages that wait for one client. */
const OUTBOX_BYTES_MAX = 4 * 1024 * 1024
/** A client has this room in any case, in bytes: those that keep up lose nothing because others are slow. */
const OWN_BYTES = 128 * 1024
/** What a waiting message takes besides its own bytes. */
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
  /** Messages that it lost since the client was last told. */
  lost: number
}

interface Waiting {
  readonly subscription: StreamSubscription
  /** Undefined: the client is told that it lost some. */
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
  /** The buffer of the stream is above its mark. */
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
      // If nothing else waits, nothing else would tell the client.
      this.#flushSoon()
      return
    }
    if (subscription.lost > 0) this.#tell(subscription)
    // A message shares its buffer with others, which one that waits for long would keep in memory.
    this.#waiting.push({ subscription, message: this.#isBlocked ? message.slice() : message, lost: 0 })
    this.#hold(bytes)
    this.#flushSoon()
  }

  /** Sends what waits now, because a response follows. A client that has published may end its subscription as soon as it has that. */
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
  #tell(subscription: StreamSubscription): void {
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
        // Nobody may publish for a long time: those who lost the last messages learn it now.
        for (const subscription of [...this.#lossy]) this.#tell(subscription)
        if (next === this.#waiting.length) break
      }
      next = this.#sendFrame(next)
    }
    this.#waiting.splice(0, next)
  }

  /** Sends a frame with the messages from `first` on. @returns the first that did not fit */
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
