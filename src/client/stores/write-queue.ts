/**
 * Keeps the calls on one key of a region with a store in the order in which this client made them. A write of several steps
 * keeps its place until it has ended. Any other call leaves once its step is submitted, and order/call-order.ts takes over.
 */

import { CacheError, quoteKey, throwIfAborted } from '../../kernel/errors.ts'
import { within } from '../../kernel/sleep.ts'
import { untilAborted } from '../calls/signals.ts'
import type { CallOptions } from '../options/client-options.ts'
import type { FlushParts } from './flush-pass.ts'

export interface Place {
  /** Resolves when all earlier writes of the key have left. Undefined if there are none. */
  readonly turn: Promise<unknown> | undefined
  leave(): void
}

export class WriteQueue {
  /** By key: resolves when its last write has left, and all before it. */
  readonly #ends = new Map<string, Promise<unknown>>()

  /** Resolves when the writes of the key that have begun have left. Undefined if there are none. */
  endOf(key: string): Promise<unknown> | undefined {
    return this.#ends.get(key)
  }

  /** As `endOf`, for all keys. */
  end(): Promise<unknown> {
    return Promise.all(this.#ends.values())
  }

  join(key: string): Place {
    const turn = this.endOf(key)
    const { left, leave } = leaving()
    const end: Promise<unknown> = Promise.all([turn, left]).then(() => {
      if (this.#ends.get(key) === end) this.#ends.delete(key)
    })
    this.#ends.set(key, end)
    return { turn, leave }
  }
}

function leaving(): { readonly left: Promise<void>; leave(): void } {
  let leave = (): void => {}
  const left = new Promise<void>((resolve) => {
    leave = resolve
  })
  return { left, leave }
}

/** How long a write waits for others of its key. One whose process has died is finished after `storeTimeout`. */
export function waitLimitMs({ calls, link }: FlushParts, options: CallOptions | undefined): number {
  return link.settings.storeTimeoutMs + calls.core.timeoutMs(options)
}

/** @throws CacheError TIMEOUT, ABORTED */
export async function waitForEarlier(
  parts: FlushParts,
  key: string,
  turn: Promise<unknown>,
  options: CallOptions | undefined,
): Promise<void> {
  const { core } = parts.calls
  const limitMs = waitLimitMs(parts, options)
  throwIfAborted(options?.signal)
  const waiting = within(core.scheduler, limitMs, turn, () => Promise.reject(queueTimeout(key, limitMs)))
  await (options?.signal === undefined ? waiting : untilAborted(waiting, options.signal, core.signals))
}

export function queueTimeout(key: string, limitMs: number): CacheError {
  const text = `other writes of ${quoteKey(key)} have not ended within ${limitMs} ms. They reach the database one at a time: write the key less often, use write-behind, or check the database if it is slow`
  return new CacheError('TIMEOUT', text)
}
