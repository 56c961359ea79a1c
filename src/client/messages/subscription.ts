/**
 * The application's side of a subscription. It passes messages to a handler or buffers them for `for await`, and counts
 * the messages that are missing.
 */

import type { Scheduler } from '../../kernel/scheduler.ts'

/** A message as a subscriber receives it. */
export interface Message<T = unknown> {
  readonly channel: string
  readonly message: T
}

/**
 * Gets the messages of each channel in order, but none before `subscribe` has resolved. A promise that it returns is
 * not awaited.
 */
export type MessageHandler<T = unknown> = (message: T, channel: string) => unknown

/**
 * A subscription to one channel or to those that match a pattern. Without a handler, read the messages with `for
 * await`; leaving the loop closes the subscription.
 */
export interface Subscription<T = unknown> extends AsyncIterable<Message<T>>, AsyncDisposable {
  /** How many messages were dropped because this process, or its connection, was too slow. */
  readonly dropped: number
  /** How often messages may have been lost because a connection broke or the channel moved to another node. */
  readonly gaps: number
  /** Whether the subscription was ended by `close`, by its signal, or by closing the client. */
  readonly closed: boolean
  /** Ends the subscription, so that no further message is delivered. Resolves once the nodes know. */
  close(): Promise<void>
}

/** The limits on the number and the uncompressed size of waiting messages. Further messages are dropped. */
export const BUFFERED_MAX: number = 10_000
export const BUFFERED_BYTES_MAX: number = 16 * 1024 * 1024

export interface InboxOptions<T> {
  readonly handler: MessageHandler<T> | undefined
  readonly onMissed: (() => void) | undefined
  readonly scheduler: Scheduler
  /** Called when the application closes the subscription. */
  close(): Promise<void>
}

interface Buffered<T> extends Message<T> {
  readonly bytes: number
}

/** Marks the place in a queue where messages are missing. */
const MISSING = Symbol('missing')

type Queue<T> = (Buffered<T> | typeof MISSING)[]

export class Inbox<T> implements Subscription<T> {
  readonly #options: InboxOptions<T>
  #buffer: Queue<T> = []
  /** Position of the oldest message in the buffer. */
  #first = 0
  /** What has arrived between `hold` and `release`. */
  #held: Queue<T> | undefined
  /** The number of messages in `#buffer` or `#held`. */
  #waiting = 0
  #bytes = 0
  #readers: ((result: IteratorResult<Message<T>, undefined>) => void)[] = []
  #dropped = 0
  #gaps = 0
  #closed = false
  /** Called when the subscription ends. */
  ended: (() => void) | undefined
  /** Whether `onMissed` was called in this event-loop turn, and no message has reached the handler since. */
  #isNotified = false

  constructor(options: InboxOptions<T>) {
    this.#options = options
  }

  get dropped(): number {
    return this.#dropped
  }

  get gaps(): number {
    return this.#gaps
  }

  get closed(): boolean {
    return this.#closed
  }

  close(): Promise<void> {
    return this.#options.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  [Symbol.asyncIterator](): AsyncIterator<Message<T>, undefined> {
    return {
      next: () => this.#next(),
      return: async () => {
        await this.close()
        return { done: true, value: undefined }
      },
    }
  }

  /**
   * Holds messages back until `release`. One node may send messages before `subscribe` has resolved, and the handler
   * may refer to the subscription, which the application does not have yet.
   */
  hold(): void {
    this.#held = []
  }

  /** Passes on what was held, after the code that awaits `subscribe` has run. */
  release(): void {
    this.#options.scheduler.endOfTurn(() => this.#passOnHeld())
  }

  /** @param bytes the size of the message before compression */
  deliver(message: T, channel: string, bytes: number): void {
    if (this.#closed) return
    if (this.#held !== undefined) {
      this.#enqueue(this.#held, { channel, message, bytes })
      return
    }
    const { handler } = this.#options
    if (handler !== undefined) {
      this.#isNotified = false
      this.#call(() => handler(message, channel))
      return
    }
    const reader = this.#readers.shift()
    if (reader === undefined) this.#enqueue(this.#buffer, { channel, message, bytes })
    else reader({ done: false, value: { channel, message } })
  }

  /** Records that `count` messages were dropped at this point. */
  drop(count: number): void {
    if (this.#closed) return
    this.#dropped += count
    this.#missed()
  }

  /** Records that messages may have been lost, and that delivery has now resumed. */
  gap(): void {
    if (this.#closed) return
    this.#gaps++
    this.#missed()
  }

  /** @param hasGap whether there is a possible loss that `gap` has not recorded yet */
  end(hasGap: boolean): void {
    if (this.#closed) return
    if (hasGap) this.#gaps++
    this.#closed = true
    this.#buffer = []
    this.#held = undefined
    this.ended?.()
    for (const reader of this.#readers.splice(0)) reader({ done: true, value: undefined })
  }

  #enqueue(queue: Queue<T>, item: Buffered<T>): void {
    if (this.#waiting >= BUFFERED_MAX || this.#bytes + item.bytes > BUFFERED_BYTES_MAX) {
      this.drop(1)
      return
    }
    queue.push(item)
    this.#waiting++
    this.#bytes += item.bytes
  }

  #passOnHeld(): void {
    const held = this.#held ?? []
    this.#held = undefined
    this.#waiting = 0
    this.#bytes = 0
    for (const item of held) {
      if (this.#closed) return
      if (item === MISSING) this.#missed()
      else this.deliver(item.message, item.channel, item.bytes)
    }
  }

  /**
   * Calls `onMissed` at once, so that the application can reload its state. A `for await` loop gets a second call when
   * it reaches the gap, because the older buffered messages may have overwritten the reloaded state.
   */
  #missed(): void {
    const { handler, onMissed, scheduler } = this.#options
    if (onMissed === undefined) return
    if (this.#held !== undefined) {
      if (this.#held.at(-1) !== MISSING) this.#held.push(MISSING)
      return
    }
    if (handler === undefined && this.#readers.length === 0) {
      if (this.#buffer.at(-1) === MISSING) return
      this.#buffer.push(MISSING)
      this.#call(onMissed)
      return
    }
    // Only losses of one event-loop turn share a call. A later loss may be newer than the application's reload.
    if (this.#isNotified) return
    this.#isNotified = true
    scheduler.endOfTurn(() => {
      this.#isNotified = false
    })
    this.#call(onMissed)
  }

  /** Runs a callback. Its exception is rethrown later as uncaught, so that it interrupts no other subscription. */
  #call(task: () => unknown): void {
    try {
      task()
    } catch (error) {
      this.#options.scheduler.endOfTurn(() => {
        throw error
      })
    }
  }

  #next(): Promise<IteratorResult<Message<T>, undefined>> {
    for (;;) {
      if (this.#closed) return Promise.resolve({ done: true, value: undefined })
      const next = this.#buffer[this.#first]
      if (next === undefined) return new Promise((resolve) => this.#readers.push(resolve))
      // Frees the message. Nothing before `#first` is read again.
      this.#buffer[this.#first++] = MISSING
      if (this.#first * 2 >= this.#buffer.length) {
        this.#buffer = this.#buffer.slice(this.#first)
        this.#first = 0
      }
      if (next === MISSING) {
        const { onMissed } = this.#options
        if (onMissed !== undefined) this.#call(onMissed)
        continue
      }
      this.#waiting--
      this.#bytes -= next.bytes
      const { channel, message } = next
      return Promise.resolve({ done: false, value: { channel, message } })
    }
  }
}
