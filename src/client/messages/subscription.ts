/**
 * What an application holds of a subscription: the messages that wait to be read, or the function that gets them, and the
 * counts of what is missing.
 */

import type { Scheduler } from '../../kernel/scheduler.ts'

/** A message as a subscriber receives it. */
export interface Message<T = unknown> {
  readonly channel: string
  readonly message: T
}

/**
 * Gets the messages of each channel in order, but none before `subscribe` has resolved. A promise that it returns is not
 * awaited.
 */
export type MessageHandler<T = unknown> = (message: T, channel: string) => unknown

/**
 * A subscription to one channel or to those that match a pattern. Without a handler, read the messages with `for await`;
 * leaving the loop closes the subscription.
 */
export interface Subscription<T = unknown> extends AsyncIterable<Message<T>>, AsyncDisposable {
  /** How many messages were dropped because this process, or its connection, was too slow. */
  readonly dropped: number
  /** How often messages may have been lost because a connection broke or the channel moved to another node. */
  readonly gaps: number
  /** Whether it has ended: by `close`, its signal, or with the client. */
  readonly closed: boolean
  /** Ends it: no message is delivered any more. Resolves once the nodes know. */
  close(): Promise<void>
}

/** Messages that wait, to be read with `for await` or for the subscription to become live, and their size before compression. */
export const BUFFERED_MAX: number = 10_000
export const BUFFERED_BYTES_MAX: number = 16 * 1024 * 1024

export interface InboxOptions<T> {
  readonly handler: MessageHandler<T> | undefined
  readonly onMissed: (() => void) | undefined
  readonly scheduler: Scheduler
  /** The application closes it. */
  close(): Promise<void>
}

interface Buffered<T> extends Message<T> {
  readonly bytes: number
}

/** In place of messages that are missing there. */
const MISSING = Symbol('missing')

type Queue<T> = (Buffered<T> | typeof MISSING)[]

export class Inbox<T> implements Subscription<T> {
  readonly #options: InboxOptions<T>
  #buffer: Queue<T> = []
  /** Position of the oldest message in the buffer. */
  #first = 0
  /** What has arrived between `hold` and `release`. */
  #held: Queue<T> | undefined
  /** Messages in the buffer, or held. */
  #waiting = 0
  #bytes = 0
  #readers: ((result: IteratorResult<Message<T>, undefined>) => void)[] = []
  #dropped = 0
  #gaps = 0
  #closed = false
  /** Runs when it ends. */
  ended: (() => void) | undefined
  /** Whether it was reported in this turn that messages are missing, and none has come since. */
  #isTold = false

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
   * Keeps what arrives from the application until `release`. The first node sends while others have not answered yet, and
   * a handler may use the subscription, which the application does not have by then.
   */
  hold(): void {
    this.#held = []
  }

  /** Passes on what was held, after the code that awaits `subscribe` has run. */
  release(): void {
    this.#options.scheduler.endOfTurn(() => this.#passOnHeld())
  }

  /** @param bytes its size before compression */
  deliver(message: T, channel: string, bytes: number): void {
    if (this.#closed) return
    if (this.#held !== undefined) {
      this.#keep(this.#held, { channel, message, bytes })
      return
    }
    const { handler } = this.#options
    if (handler !== undefined) {
      this.#isTold = false
      this.#call(() => handler(message, channel))
      return
    }
    const reader = this.#readers.shift()
    if (reader === undefined) this.#keep(this.#buffer, { channel, message, bytes })
    else reader({ done: false, value: { channel, message } })
  }

  /** So many messages are missing here. */
  drop(count: number): void {
    if (this.#closed) return
    this.#dropped += count
    this.#missed()
  }

  /** Messages may have been lost before now. From now on all are delivered again. */
  gap(): void {
    if (this.#closed) return
    this.#gaps++
    this.#missed()
  }

  /** @param hasGap whether messages may have been lost that it was not told of */
  end(hasGap: boolean): void {
    if (this.#closed) return
    if (hasGap) this.#gaps++
    this.#closed = true
    this.#buffer = []
    this.#held = undefined
    this.ended?.()
    for (const reader of this.#readers.splice(0)) reader({ done: true, value: undefined })
  }

  #keep(queue: Queue<T>, one: Buffered<T>): void {
    if (this.#waiting >= BUFFERED_MAX || this.#bytes + one.bytes > BUFFERED_BYTES_MAX) {
      this.drop(1)
      return
    }
    queue.push(one)
    this.#waiting++
    this.#bytes += one.bytes
  }

  #passOnHeld(): void {
    const held = this.#held ?? []
    this.#held = undefined
    this.#waiting = 0
    this.#bytes = 0
    for (const one of held) {
      if (this.#closed) return
      if (one === MISSING) this.#missed()
      else this.deliver(one.message, one.channel, one.bytes)
    }
  }

  /**
   * Tells the application at once. A loop is told again in the place where messages are missing: the older ones, which it
   * still has to read, could replace what it has read again.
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
    // What is missed in a later turn may be newer than what the application has read again.
    if (this.#isTold) return
    this.#isTold = true
    scheduler.endOfTurn(() => {
      this.#isTold = false
    })
    this.#call(onMissed)
  }

  /** An exception is uncaught, as one of a listener of `cache.on`, and stops no other subscription. */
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
