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
  /** How often messages may have been lost because a connection broke or the channel's node failed. */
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

interface BufferedMessage<T> extends Message<T> {
  readonly bytes: number
}

/** Marks the place in a queue where messages are missing. */
const LOSS_MARKER = Symbol('missing')

type Queue<T> = (BufferedMessage<T> | typeof LOSS_MARKER)[]

export class Inbox<T> implements Subscription<T> {
  readonly #options: InboxOptions<T>
  #buffer: Queue<T> = []
  /** Position of the oldest message in the buffer. */
  #headIndex = 0
  /** What has arrived between `hold` and `release`. */
  #earlyMessages: Queue<T> | undefined
  /** The number of messages in `#buffer` or `#earlyMessages`. */
  #queuedCount = 0
  #queuedBytes = 0
  #readers: ((result: IteratorResult<Message<T>, undefined>) => void)[] = []
  #dropped = 0
  #gaps = 0
  #closed = false
  /** Called when the subscription ends. */
  onEnd: (() => void) | undefined
  /** Whether `onMissed` was called in this event-loop turn, and no message has reached the handler since. */
  #hasReportedLoss = false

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
    this.#earlyMessages = []
  }

  /** Delivers the messages that were held back, after the code that awaits `subscribe` has run. */
  release(): void {
    this.#options.scheduler.endOfTurn(() => this.#deliverEarlyMessages())
  }

  /** @param bytes the size of the message before compression */
  deliver(message: T, channel: string, bytes: number): void {
    if (this.#closed) return
    if (this.#earlyMessages !== undefined) {
      this.#enqueue(this.#earlyMessages, { channel, message, bytes })
      return
    }
    const { handler } = this.#options
    if (handler !== undefined) {
      this.#hasReportedLoss = false
      this.#runCallback(() => handler(message, channel))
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
    this.#reportLoss()
  }

  /** Records that messages may have been lost, and that delivery has now resumed. */
  recordGap(): void {
    if (this.#closed) return
    this.#gaps++
    this.#reportLoss()
  }

  /** @param hasGap whether there is a possible loss that `recordGap` has not recorded yet */
  end(hasGap: boolean): void {
    if (this.#closed) return
    if (hasGap) this.#gaps++
    this.#closed = true
    this.#buffer = []
    this.#earlyMessages = undefined
    this.onEnd?.()
    for (const reader of this.#readers.splice(0)) reader({ done: true, value: undefined })
  }

  #enqueue(queue: Queue<T>, item: BufferedMessage<T>): void {
    if (this.#queuedCount >= BUFFERED_MAX || this.#queuedBytes + item.bytes > BUFFERED_BYTES_MAX) {
      this.drop(1)
      return
    }
    queue.push(item)
    this.#queuedCount++
    this.#queuedBytes += item.bytes
  }

  #deliverEarlyMessages(): void {
    const held = this.#earlyMessages ?? []
    this.#earlyMessages = undefined
    this.#queuedCount = 0
    this.#queuedBytes = 0
    for (const item of held) {
      if (this.#closed) return
      if (item === LOSS_MARKER) this.#reportLoss()
      else this.deliver(item.message, item.channel, item.bytes)
    }
  }

  /**
   * Calls `onMissed` at once, so that the application can reload its state. A `for await` loop gets a second call when
   * it reaches the gap, because the older buffered messages may have overwritten the reloaded state.
   */
  #reportLoss(): void {
    const { handler, onMissed, scheduler } = this.#options
    if (onMissed === undefined) return
    if (this.#earlyMessages !== undefined) {
      if (this.#earlyMessages.at(-1) !== LOSS_MARKER) this.#earlyMessages.push(LOSS_MARKER)
      return
    }
    if (handler === undefined && this.#readers.length === 0) {
      if (this.#buffer.at(-1) === LOSS_MARKER) return
      this.#buffer.push(LOSS_MARKER)
      this.#runCallback(onMissed)
      return
    }
    // Losses share one `onMissed` call only within an event-loop turn. A later loss needs another call, because the
    // application may have reloaded its state already.
    if (this.#hasReportedLoss) return
    this.#hasReportedLoss = true
    scheduler.endOfTurn(() => {
      this.#hasReportedLoss = false
    })
    this.#runCallback(onMissed)
  }

  /** Runs a callback. Its exception is rethrown later as uncaught, so that it interrupts no other subscription. */
  #runCallback(task: () => unknown): void {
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
      const next = this.#buffer[this.#headIndex]
      if (next === undefined) return new Promise((resolve) => this.#readers.push(resolve))
      // Frees the message. Nothing before `#headIndex` is read again.
      this.#buffer[this.#headIndex++] = LOSS_MARKER
      if (this.#headIndex * 2 >= this.#buffer.length) {
        this.#buffer = this.#buffer.slice(this.#headIndex)
        this.#headIndex = 0
      }
      if (next === LOSS_MARKER) {
        const { onMissed } = this.#options
        if (onMissed !== undefined) this.#runCallback(onMissed)
        continue
      }
      this.#queuedCount--
      this.#queuedBytes -= next.bytes
      const { channel, message } = next
      return Promise.resolve({ done: false, value: { channel, message } })
    }
  }
}
