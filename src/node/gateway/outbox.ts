/**
 * Queues the replies of one gRPC stream, and hands them to the connection one at a time. A reply is built only when it
 * is sent, because its value may be much larger once it is decompressed.
 */

import type { StreamContext, SubscribeReply, WatchReply } from '../../wire/services/cache-streams.ts'

const STREAM_BYTES_MAX = 1024 * 1024
/**
 * Once all streams of a node together have queued this many bytes, the limit of each stream drops to
 * STREAM_BYTES_GUARANTEED. Slow readers then cannot use up the memory, and the other streams keep going.
 */
const SHARED_BYTES_MAX = 16 * 1024 * 1024
const STREAM_BYTES_GUARANTEED = 32 * 1024
/** The estimated memory of a queued reply, without its key or channel and its value. */
const REPLY_OVERHEAD_BYTES = 256

/** The bytes that wait in all outboxes of a node. */
export interface WaitingBytes {
  bytes: number
}

type MakeReply = () => SubscribeReply | WatchReply

export class Outbox {
  readonly #send: StreamContext['send']
  readonly #nodeTotal: WaitingBytes
  #queue: { readonly make: MakeReply; readonly bytes: number }[] = []
  #bytes = 0
  /** The state is `held` until `start` is called: replies are queued, but not sent. */
  #state: 'held' | 'idle' | 'sending' | 'closed' = 'held'
  #onEmpty: (() => void) | undefined

  constructor(send: StreamContext['send'], nodeTotal: WaitingBytes) {
    this.#send = send
    this.#nodeTotal = nodeTotal
  }

  /** Whether the producer must stop adding replies. `add` does not enforce the limit itself. */
  get isFull(): boolean {
    return (
      this.#bytes >= (this.#nodeTotal.bytes >= SHARED_BYTES_MAX ? STREAM_BYTES_GUARANTEED : STREAM_BYTES_MAX)
    )
  }

  /** @param make must not throw */
  add(make: MakeReply, contentBytes = 0): void {
    if (this.#state === 'closed') return
    const bytes = REPLY_OVERHEAD_BYTES + contentBytes
    this.#queue.push({ make, bytes })
    this.#addBytes(bytes)
    if (this.#state === 'idle') this.#sendNext()
  }

  /** Starts sending: `first` goes ahead of the replies that are already queued. */
  start(first: SubscribeReply | WatchReply): void {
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

  /** Drops the queued replies, and ignores later ones. */
  close(): void {
    this.#state = 'closed'
    this.#queue = []
    this.#addBytes(-this.#bytes)
    this.#onEmpty?.()
  }

  readonly #sendNext = (): void => {
    if (this.#state === 'closed') return
    const next = this.#queue.shift()
    if (next === undefined) {
      this.#state = 'idle'
      return
    }
    this.#state = 'sending'
    this.#addBytes(-next.bytes)
    if (this.#queue.length === 0) this.#onEmpty?.()
    this.#send(next.make(), this.#sendNext)
  }

  #addBytes(bytes: number): void {
    this.#bytes += bytes
    this.#nodeTotal.bytes += bytes
  }
}
