/**
 * Finds the callers that keep others from getting memory for their transfers (transfer-budget.ts). A call is *stalled*
 * if it holds memory and has long been waiting for its caller to send or to read. That is tolerated as long as only
 * slow callers suffer from it.
 */

/** The remote side of a call. */
export interface TransferCaller {
  /** The same object for all calls of one connection. */
  readonly connection: object
  /** Returns whether the call cannot go on until the caller sends or reads more. */
  isAwaited(): boolean
  /** Returns how many bytes the connection has sent and received. */
  movedBytes?(): number
  /** Ends the call, which aborts its signal. */
  cancel(): void
}

/** What a call holds of the transfer budget, and whether it waits for more. */
export interface Holding {
  readonly valueBytes: number
  readonly isWaiting: boolean
}

interface Call {
  readonly caller: TransferCaller
  /** The result of `caller.isAwaited` at the last check, and the monotonic time since which it has had that result. */
  isAwaited: boolean | undefined
  sinceMs: number
  /** When the connection last made progress, and how many bytes it had moved by then. */
  progress: { readonly atMs: number; readonly bytes: number }
}

/** A call has stalled if it has waited this long for its caller, plus the time to move its values at this rate. */
const STALL_MS = 1000
const STALL_BYTES_PER_MS = 8 * 1024
/** That time starts again whenever the connection has moved this many bytes, as long as the call keeps the least rate. */
const PROGRESS_BYTES = 512 * 1024
const BYTES_PER_MS_MIN = 512
/** A call that takes this long may be held up by another: a write waits for earlier reads of its key. */
const HELD_UP_MS = 500

export class SlowCallers {
  readonly #calls = new Map<AbortSignal, Call>()

  /** Tracks a call until its signal is aborted. */
  add(signal: AbortSignal, caller: TransferCaller): void {
    if (signal.aborted) return
    this.#calls.set(signal, { caller, isAwaited: undefined, sinceMs: 0, progress: { atMs: 0, bytes: 0 } })
    signal.addEventListener('abort', () => this.#calls.delete(signal))
  }

  connectionOf(signal: AbortSignal): object | undefined {
    return this.#calls.get(signal)?.caller.connection
  }

  /**
   * Returns the caller of a stalled call, if a connection without a slow call suffers. Call it regularly while
   * transfers wait.
   * @param isRestoreWaiting whether a transfer without a caller waits
   */
  findBlocker(
    nowMs: number,
    holdingOf: (signal: AbortSignal) => Holding,
    isRestoreWaiting: boolean,
  ): TransferCaller | undefined {
    const slow = new Set<object>()
    const suffering = new Set<object>()
    let stalled: TransferCaller | undefined
    for (const [signal, call] of this.#calls) {
      const { caller } = call
      const { valueBytes, isWaiting } = holdingOf(signal)
      const isAwaited = !isWaiting && caller.isAwaited()
      const bytes = caller.movedBytes?.() ?? 0
      if (call.isAwaited !== isAwaited || bytes - call.progress.bytes >= PROGRESS_BYTES)
        call.progress = { atMs: nowMs, bytes }
      if (call.isAwaited !== isAwaited) Object.assign(call, { isAwaited, sinceMs: nowMs })
      const ms = nowMs - call.sinceMs
      if (!isAwaited && (isWaiting || ms > HELD_UP_MS)) suffering.add(caller.connection)
      if (!isAwaited || valueBytes === 0) continue
      slow.add(caller.connection)
      const isStill = nowMs - call.progress.atMs > STALL_MS + valueBytes / STALL_BYTES_PER_MS
      if (isStill || ms > STALL_MS + valueBytes / BYTES_PER_MS_MIN) stalled ??= caller
    }
    return isRestoreWaiting || [...suffering].some((connection) => !slow.has(connection))
      ? stalled
      : undefined
  }
}
