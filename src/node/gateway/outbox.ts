/**
 * Queues the replies of one gRPC stream, and hands them to the connection one at a time. A reply is built only when it
 * is sent, because its value may be much larger once it is decompressed.
 *
 * Streams that send the same message or change at the same time share its reply. The first of them holds its bytes in the
 * budget, and the others need no room, so that a crowd of paused streams cannot keep the readers of their channel waiting.
 *
 * A reply that lacks room leaves in pieces meanwhile (piecewise-reply.ts). It keeps its place in the queue until the
 * connection has accepted it, or until it gets room. From then on, the budget cancels a caller that does not read.
 */

import type { PositionSnapshot } from '../../client/watches/position-history.ts'
import type { CacheError } from '../../kernel/errors.ts'
import { ALLOWANCE_BYTES, type ConnectionShare, type Holder } from '../../kernel/memory/connection-budget.ts'
import { freeBytes } from '../../kernel/memory/free-buffer.ts'
import {
  dataOf,
  type ReplyWire,
  type SharedEncoding,
  type StreamContext,
  type StreamReply,
  type StreamRequests,
} from '../../wire/services/cache-streams.ts'
import { type MakeReply, PiecewiseReply, WRITE_BYTES_MAX } from './piecewise-reply.ts'

const STREAM_BYTES_MAX = 1024 * 1024
/** The limit of a stream while the messages of all clients, or the replies of all streams, are at their limit. */
const STREAM_BYTES_GUARANTEED = 32 * 1024
/** Streams take turns for room in the budget, so a short burst can queue up even for a reader that keeps pace. */
const REPLIES_GUARANTEED = 3
/** A watch that pauses keeps its last answer, which is small on a full node. This much more room makes up for that. */
const WATCHES_EXTRA_BYTES = 4 * 1024 * 1024
/**
 * Even a fast reader's reply waits on a busy node, so a reader lags only once the same reply has waited for this many
 * checks of the budget. The smaller number applies while the messages are far beyond their limit.
 */
const LAG_CHECKS = 10
const LAG_CHECKS_MIN = 2
/** The estimated memory of a queued reply, without its key or channel and its value. */
const REPLY_OVERHEAD_BYTES = 256

/** The key or channel and the value of a reply. Streams that share this object get the same reply, which counts once. */
export interface Content {
  readonly bytes: number
  /** The number of outboxes in which it waits. */
  queueCount: number
  /** Exists while at least one stream is sending the reply. */
  sending?: SharedReply | undefined
}

interface SharedReply extends SharedEncoding {
  readonly reply: StreamReply
  readonly senders: Set<Outbox>
  /** Whether the last sender frees the value. It must be a decompressed copy that no ended stream may still write. */
  mayFree: boolean
}

export interface Queued {
  /** Builds the reply, and must not throw. */
  readonly make: MakeReply
  readonly content: Content
  /** How much larger the value becomes when `make` decompresses it. */
  readonly growthBytes: number
  readonly isShared: boolean
  /** Needed for a shared change, because each stream sends it with its own cursor. */
  readonly position?: PositionSnapshot
}

export class Outbox implements Holder {
  /** The size of the reply that the connection has not taken yet, unless another stream holds that reply. */
  heldBytes = 0
  /** Set it before the first reply is queued. */
  method: keyof StreamRequests = 'subscribe'
  readonly awaitsPeer = true
  readonly cancel: (error: CacheError) => void
  readonly #send: StreamContext['send']
  readonly #wire: ReplyWire | undefined
  readonly #share: ConnectionShare
  readonly #queue: Queued[] = []
  #sending: Queued | undefined
  /** The current reply, if it is large or has had to wait for room. */
  #pieces: PiecewiseReply | undefined
  #bytes = 0
  /** The state is `held` until `start` is called: replies are queued, but not sent. */
  #state: 'held' | 'idle' | 'sending' | 'awaiting-room' | 'closed' = 'held'
  /** The budget's `checkCount` when the stream last turned to its next reply. */
  #movedAtCheck = 0
  /** The budget's `messageBytes` when the outbox was found full, unless it has sent a reply since. */
  #fullAtBytes = -1
  #onEmpty: (() => void) | undefined

  /** @param wire without it, replies are only sent whole */
  constructor(
    send: StreamContext['send'],
    share: ConnectionShare,
    cancel: (error: CacheError) => void,
    wire?: ReplyWire,
  ) {
    this.#send = send
    this.#wire = wire
    this.cancel = cancel
    this.#share = share
    share.isFeed = true
    share.add(this)
  }

  /** Whether the producer must stop adding replies. `add` does not enforce the limit itself. */
  get isFull(): boolean {
    // A burst to many paused streams asks millions of times, while nothing changes.
    const { messageBytes } = this.#share.budget
    if (messageBytes !== this.#fullAtBytes) this.#fullAtBytes = this.#isAtLimit() ? messageBytes : -1
    return this.#fullAtBytes >= 0
  }

  #isAtLimit(): boolean {
    const { budget } = this.#share
    const extraBytes = this.method === 'watch' && !budget.isRationed ? WATCHES_EXTRA_BYTES : 0
    const hasMemory = budget.streamBytes[this.method] < budget.messageBytesMax + extraBytes
    const mayQueue =
      budget.replyBytes < budget.replyBytesMax + extraBytes || this.#queue.length < REPLIES_GUARANTEED
    if (hasMemory && mayQueue) return this.#bytes >= STREAM_BYTES_MAX
    const sendingBytes = storedBytes(this.#sending)
    const isWaiting = sendingBytes > 0 || this.#state === 'awaiting-room'
    const lagChecks = budget.messageBytes < 2 * budget.replyBytesMax ? LAG_CHECKS : LAG_CHECKS_MIN
    const isLagging = isWaiting && budget.checkCount >= this.#movedAtCheck + lagChecks
    if (isLagging && !hasMemory && budget.isRationed) return this.#bytes + sendingBytes >= ALLOWANCE_BYTES
    // A reply that waits for room does not count, just as one that is being sent does not.
    const nextBytes = this.#state === 'awaiting-room' ? storedBytes(this.#queue[0]) : 0
    return this.#bytes - nextBytes >= STREAM_BYTES_GUARANTEED
  }

  proceed(): void {
    if (this.#state === 'awaiting-room') this.#sendNext()
  }

  add(make: MakeReply, contentOrBytes: Content | number = 0, growthBytes = 0): void {
    const isShared = typeof contentOrBytes !== 'number'
    const content = isShared ? contentOrBytes : { bytes: contentOrBytes, queueCount: 0 }
    this.queue({ make, content, growthBytes, isShared })
  }

  queue(reply: Queued): void {
    if (this.#state === 'closed') return
    this.#queue.push(reply)
    this.#count(reply.content, 1)
    if (this.#state === 'idle') this.#sendNext()
  }

  /** Starts sending: `first` goes ahead of the replies that are already queued. */
  start(first: StreamReply): void {
    if (this.#state !== 'held') return
    this.#state = 'sending'
    this.#send(first, this.#sendNext)
  }

  /** Resolves once no reply waits, or the outbox is closed. Only one caller may wait at a time. */
  whenEmpty(): Promise<void> {
    if (this.#queue.length === 0) return Promise.resolve()
    return new Promise((resolve) => {
      this.#onEmpty = resolve
    })
  }

  /** Drops the queued replies, and ignores later ones. A reply that is half written goes on until `finishReply` ends. */
  close(): void {
    this.#state = 'closed'
    if (!this.#pieces?.isPartial) this.#pieces?.stop()
    for (const { content } of this.#queue.splice(0)) this.#count(content, -1)
    this.#finishSending()
    this.#share.remove(this)
    this.#onEmpty?.()
  }

  /**
   * Waits for the rest of a half-written reply after `close`, because a status cannot follow half of a reply. Resets the
   * stream if `givenUp` resolves first.
   */
  async finishReply(givenUp: Promise<void>): Promise<void> {
    const pieces = this.#pieces
    if (!pieces?.isPartial) return
    await Promise.race([givenUp, new Promise<void>((resolve) => (pieces.onSent = resolve))])
    pieces.stop()
    if (pieces.isPartial) this.#wire?.reset()
  }

  readonly #sendNext = (): void => {
    if (this.#state === 'closed') return
    this.#movedAtCheck = this.#share.budget.checkCount
    this.#fullAtBytes = -1
    this.#finishSending()
    const [next] = this.#queue
    const heldBytes = next === undefined ? 0 : this.#bytesToHold(next)
    if (next === undefined) this.#state = 'idle'
    else if (heldBytes > ALLOWANCE_BYTES && !this.#share.mayGrow()) {
      this.#state = 'awaiting-room'
      if (this.#pieces === undefined) this.#beginPieces(next.make.bind(next), expandedBytes(next))?.proceed()
    } else {
      this.#takeFromQueue(next, heldBytes)
      if (this.#pieces?.hasBegun) this.#pieces.sendRest()
      else this.#sendWhole(next)
    }
  }

  #sendWhole(next: Queued): void {
    const { content, isShared, position } = next
    this.#pieces?.stop()
    this.#pieces = undefined
    const shared = content.sending?.reply
    const reply = shared && position ? { ...shared, cursor: position.cursor } : (shared ?? next.make())
    const mayFree = expandedBytes(next) > WRITE_BYTES_MAX
    if (isShared || mayFree) content.sending ??= { reply, parts: undefined, senders: new Set(), mayFree }
    const { sending } = content
    sending?.senders.add(this)
    if (this.#wire !== undefined && dataOf(reply).length > WRITE_BYTES_MAX)
      this.#beginPieces(() => reply, 0)?.sendRest()
    else this.#send(reply, this.#sendNext, position === undefined ? sending : undefined)
  }

  /** @param bytes the `expandedBytes` of the reply */
  #beginPieces(make: MakeReply, bytes: number): PiecewiseReply | undefined {
    if (this.#wire === undefined) return undefined
    this.#pieces = new PiecewiseReply(this.#wire, this.#share, make, bytes, () => {
      this.#pieces = undefined
      const [sent] = this.#queue
      if (this.#state === 'awaiting-room' && sent !== undefined) {
        this.#share.budget.stopWaiting(this.#share)
        this.#takeFromQueue(sent, 0)
      }
      this.#sendNext()
    })
    return this.#pieces
  }

  #takeFromQueue(next: Queued, heldBytes: number): void {
    this.#state = 'sending'
    this.#queue.shift()
    this.#sending = next
    this.#hold(heldBytes)
    this.#count(next.content, -1)
    if (this.#queue.length === 0) this.#onEmpty?.()
  }

  /** A full connection gets no reply for free, because TLS may keep an encrypted copy for it. */
  #bytesToHold(next: Queued): number {
    const bytes = builtBytes(next)
    const isShared = bytes > ALLOWANCE_BYTES && next.content.sending && !this.#pieces?.hasBegun
    return isShared && !this.#share.connection?.isFull() ? 0 : bytes
  }

  /** Gives up the reply that was being sent. If other streams still send it, the first of them holds it from now on. */
  #finishSending(): void {
    const sent = this.#sending
    this.#sending = undefined
    this.#hold(0)
    const sending = sent?.content.sending
    if (sent === undefined || !sending?.senders.delete(this)) return
    if (this.#state === 'closed') sending.mayFree = false
    const [heir] = sending.senders
    if (heir !== undefined) heir.#hold(builtBytes(sent))
    else {
      sent.content.sending = undefined
      // The reply for a damaged value is a gap, which has no data of its own.
      if (sending.mayFree && !('gap' in sending.reply)) freeBytes(dataOf(sending.reply))
    }
  }

  /** Counts a reply that enters the queue, or one that leaves it. */
  #count(content: Content, change: 1 | -1): void {
    const isAlone = content.queueCount === (change === 1 ? 0 : 1)
    content.queueCount += change
    const { budget } = this.#share
    const bytes = change * (REPLY_OVERHEAD_BYTES + content.bytes)
    budget.noteQueue('streams', this.#bytes, this.#bytes + bytes)
    this.#bytes += bytes
    budget.replyBytes += bytes
    const ownBytes = change * (REPLY_OVERHEAD_BYTES + (isAlone ? content.bytes : 0))
    budget.messageBytes += ownBytes
    budget.streamBytes[this.method] += ownBytes
  }

  #hold(bytes: number): void {
    this.heldBytes = bytes
    this.#share.update()
  }
}

function storedBytes(queued: Queued | undefined): number {
  return queued === undefined ? 0 : REPLY_OVERHEAD_BYTES + queued.content.bytes
}

function builtBytes(queued: Queued): number {
  return storedBytes(queued) + queued.growthBytes
}

/** Returns the size of the reply if its value must be decompressed, and otherwise 0. */
function expandedBytes(queued: Queued): number {
  return queued.growthBytes > 0 ? builtBytes(queued) : 0
}
