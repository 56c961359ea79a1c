/**
 * Tracks the AbortSignals of pending calls. Any number of calls may share a signal; it gets one listener, removed when
 * the last of them has finished.
 */

import { CacheError, invalidArgument } from '../../kernel/errors.ts'

/** Aborts a call. `reason` is the signal's. */
export type Abort = (reason: unknown) => void

interface Watched {
  readonly aborts: Set<Abort>
  readonly listener: () => void
}

export class Signals {
  readonly #watched = new Map<AbortSignal, Watched>()

  /**
   * Calls `abort` when the signal fires. The signal must not have fired yet. @returns a function that stops watching.
   */
  watch(signal: AbortSignal, abort: Abort): () => void {
    const watched = this.#watched.get(signal) ?? this.#listen(signal)
    watched.aborts.add(abort)
    return () => {
      watched.aborts.delete(abort)
      if (watched.aborts.size === 0) this.#forget(signal, watched)
    }
  }

  #listen(signal: AbortSignal): Watched {
    const aborts = new Set<Abort>()
    const listener = (): void => {
      this.#forget(signal, watched)
      for (const abort of [...aborts]) abort(signal.reason)
    }
    const watched = { aborts, listener }
    this.#watched.set(signal, watched)
    signal.addEventListener('abort', listener, { once: true })
    return watched
  }

  #forget(signal: AbortSignal, watched: Watched): void {
    if (this.#watched.get(signal) !== watched) return
    this.#watched.delete(signal)
    signal.removeEventListener('abort', watched.listener)
  }
}

/** @throws CacheError INVALID_ARGUMENT. */
export function checkSignal(signal: unknown): void {
  if (signal === undefined || signal instanceof AbortSignal) return
  throw invalidArgument('signal must be an AbortSignal')
}

/** Stops waiting when the signal fires. The work goes on: others may wait for it. */
export function untilAborted<T>(value: Promise<T>, signal: AbortSignal, signals: Signals): Promise<T> {
  return new Promise((resolve, reject) => {
    const abort = (cause: unknown): void =>
      reject(new CacheError('ABORTED', 'the call was aborted by its signal', { cause }))
    const stop = signals.watch(signal, abort)
    value.then(resolve, reject).finally(stop)
  })
}
