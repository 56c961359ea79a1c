/**
 * Queues the replies of one gRPC stream, and hands them to the connection one at a time. A reply is built only when it
 * is sent, because its value may be much larger once it is decompressed.
 */

import type { StreamContext, SubscribeReply, WatchReply } from '../../wire/cache-streams.ts'

const BYTES_MAX = 1024 * 1024
/**
 * While all streams of a node hold this much, each has only `BYTES_RESERVED`. So slow readers do not starve the others.
 */
const SHARED_BYTES_MAX = 32 * 1024 * 1024
const BYTES_RESERVED = 32 * 1024
/** The estimated memory of a queued reply, without its key or channel and its value. */
const REPLY_BYTES = 256

/** The bytes that wait in all outboxes of a node. */
export interface WaitingBytes {
  bytes: number
}

type MakeReply = () => SubscribeReply | WatchReply

export class Outbox {
  readonly #send: StreamContext['send']
  readonly #shared: WaitingBytes
  #waiting: { readonly make: MakeReply; readonly bytes: number }[] = []
  #bytes = 0
  #state: 'held' | 'idle' | 'sending' | 'closed' = 'held'
  #emptied: (() => void) | undefined

  constructor(send: StreamContext['send'], shared: WaitingBytes) {
    this.#send = send
    this.#shared = shared
  }

  /** Whether the producer must stop adding replies. `add` does not enforce the limit itself. */
  get isFull(): boolean {
    return this.#bytes >= (this.#shared.bytes >= SHARED_BYTES_MAX ? BYTES_RESERVED : BYTES_MAX)
  }

  /** @param make must not throw */
  add(make: MakeReply, contentBytes = 0): void {
    if (this.#state === 'closed') return
    const bytes = REPLY_BYTES + contentBytes
    this.#waiting.push({ make, bytes })
    this.#count(bytes)
    if (this.#state === 'idle') this.#next()
  }

  /** Sends the first reply, and then what was added meanwhile. */
  start(first: SubscribeReply | WatchReply): void {
    if (this.#state !== 'held') return
    this.#state = 'sending'
    this.#send(first, this.#next)
  }

  /** Resolves once no reply waits, or the outbox is closed. Only one caller may wait at a time. */
  emptied(): Promise<void> {
    if (this.#waiting.length === 0) return Promise.resolve()
    return new Promise((resolve) => {
      this.#emptied = resolve
    })
  }

  /** Drops the queued replies, and ignores later ones. */
  close(): void {
    this.#state = 'closed'
    this.#waiting = []
    this.#count(-this.#bytes)
    this.#emptied?.()
  }

  readonly #next = (): void => {
    if (this.#state === 'closed') return
    const next = this.#waiting.shift()
    if (next === undefined) {
      this.#state = 'idle'
      return
    }
    this.#state = 'sending'
    this.#count(-next.bytes)
    if (this.#waiting.length === 0) this.#emptied?.()
    this.#send(next.make(), this.#next)
  }

  #count(bytes: number): void {
    this.#bytes += bytes
    this.#shared.bytes += bytes
  }
}
