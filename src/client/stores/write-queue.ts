/**
 * In a region that is backed by a database, a write may take several requests, so a later call could overtake it. This
 * queue keeps a client's calls on each key in order. A write of several requests stays in the queue until it has ended.
 * Any other call leaves once its request is submitted, because order/call-order.ts orders submitted requests.
 */

import { CacheError, quoteKey, throwIfAborted } from '../../kernel/errors.ts'
import { within } from '../../kernel/timing/sleep.ts'
import { untilAborted } from '../calls/signals.ts'
import type { CallOptions } from '../options/client-options.ts'
import type { FlushParts } from './flush-pass.ts'

export interface QueuePosition {
  /** Resolves when all earlier calls on the key have left the queue. Undefined if there are none. */
  readonly earlier: Promise<unknown> | undefined
  leave(): void
}

export class WriteQueue {
  /** Maps each key to a promise that resolves when all its queued calls have left the queue. */
  readonly #tailByKey = new Map<string, Promise<unknown>>()

  /** Resolves when the calls that are queued for the key now have left the queue. Undefined if there are none. */
  whenKeyDrained(key: string): Promise<unknown> | undefined {
    return this.#tailByKey.get(key)
  }

  /** Resolves when the calls that are queued now, for any key, have left the queue. */
  whenDrained(): Promise<unknown> {
    return Promise.all(this.#tailByKey.values())
  }

  join(key: string): QueuePosition {
    const earlier = this.whenKeyDrained(key)
    const { promise: left, resolve: leave } = Promise.withResolvers<void>()
    const tail: Promise<unknown> = Promise.all([earlier, left]).then(() => {
      if (this.#tailByKey.get(key) === tail) this.#tailByKey.delete(key)
    })
    this.#tailByKey.set(key, tail)
    return { earlier, leave }
  }
}

/**
 * How long a write waits for other writes of its key. It includes `storeTimeout`, because only after that time does a
 * flush finish the write of a dead process.
 */
export function waitLimitMs({ calls, link }: FlushParts, options: CallOptions | undefined): number {
  return link.settings.storeTimeoutMs + calls.core.timeoutMs(options)
}

/** @throws CacheError TIMEOUT, ABORTED */
export async function waitForEarlier(
  parts: FlushParts,
  key: string,
  earlier: Promise<unknown>,
  options: CallOptions | undefined,
): Promise<void> {
  const { core } = parts.calls
  const limitMs = waitLimitMs(parts, options)
  throwIfAborted(options?.signal)
  const boundedWait = within(core.applicationWaits, limitMs, earlier, () =>
    Promise.reject(queueTimeoutError(key, limitMs)),
  )
  await (options?.signal === undefined
    ? boundedWait
    : untilAborted(boundedWait, options.signal, core.signals))
}

export function queueTimeoutError(key: string, limitMs: number): CacheError {
  const text = `other writes of ${quoteKey(key)} have not ended within ${limitMs} ms. They reach the database one at a time: write the key less often, use write-behind, or check the database if it is slow`
  return new CacheError('TIMEOUT', text)
}
