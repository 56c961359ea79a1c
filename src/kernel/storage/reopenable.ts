/**
 * A database handle that is reopened after a failed change.
 *
 * A failed write may leave a gap in the database's log. Later writes would be reported as done, but dropped when the
 * log is read again. A handle therefore accepts no further change once a change has failed or timed out. Before the
 * next change, the database is closed and reopened. Closing waits for pending work. Reopening reads the log up to the
 * gap and starts a new log.
 *
 * Changes run one at a time, in the order of the calls. Even a change that has exceeded its deadline finishes before
 * the next change begins.
 *
 * Every operation has a deadline. An attempt to open the database continues after its deadline, and the next caller
 * waits for that same attempt. If opening fails, the next change tries again.
 */

import { CacheError, type ErrorCode } from '../errors.ts'
import { afterRunning, type Scheduler } from '../scheduler.ts'
import { GrowingLimit } from '../timing/growing-limit.ts'

interface Closable {
  close(): Promise<void>
}

export interface ReopenableOptions<H> {
  readonly scheduler: Scheduler
  /** Time limit of one operation in milliseconds, from its start. */
  readonly timeoutMs: number
  /**
   * The upper bound for the time limit of a database change. The time limit starts at `timeoutMs`, doubles whenever a
   * change times out, and never shrinks. By default it does not grow.
   */
  readonly changeTimeoutMsMax?: number
  /** The database as named in messages, such as "the data directory /data". */
  readonly place: string
  /** The error code with which failures of the database are reported. */
  readonly code: ErrorCode
  /** Opens a new handle. The previous handle has already been closed when this is called. */
  open(): Promise<H>
  /**
   * Converts a database error to a CacheError.
   * @param doing describes the failed action, such as "writing the data directory /data"
   */
  failure?(doing: string, error: unknown): CacheError
}

/**
 * The state of the database handle:
 * - `sound`: all changes so far have succeeded.
 * - `doubtful`: a change has failed. The handle can still read earlier data.
 * - `opening`: the database is being closed and reopened.
 * - `shut`: the database is not open, because it has not been used yet or could not be opened.
 */
type State<H> =
  | { readonly kind: 'sound' | 'doubtful'; readonly handle: H }
  | { readonly kind: 'opening'; readonly next: Promise<H> }
  | { readonly kind: 'shut' }
  | { readonly kind: 'closed'; readonly ended: Promise<void> }

export class Reopenable<H extends Closable> {
  readonly #options: ReopenableOptions<H>
  readonly #changeLimit: GrowingLimit
  #state: State<H> = { kind: 'shut' }
  /** Settles when the last requested change has ended. */
  #last: Promise<void> = Promise.resolve()

  constructor(options: ReopenableOptions<H>) {
    this.#options = options
    const { timeoutMs, changeTimeoutMsMax = timeoutMs } = options
    this.#changeLimit = new GrowingLimit({ firstMs: timeoutMs, maxMs: changeTimeoutMsMax })
  }

  /** Opens the database now instead of on first use. */
  open(): Promise<void> {
    return this.change('opening', async () => {})
  }

  /** Reads at once, regardless of pending or failed changes. */
  read<T>(
    what: string,
    work: (handle: H) => Promise<T>,
    timeoutMs: number = this.#options.timeoutMs,
  ): Promise<T> {
    return this.within(
      what,
      async () => {
        const state = this.#state
        return work('handle' in state ? state.handle : await this.#healthyHandle())
      },
      timeoutMs,
    )
  }

  /** Runs `work` after all earlier changes have ended. If an earlier change failed, the database is reopened first. */
  change<T>(what: string, work: (handle: H) => Promise<T>): Promise<T> {
    const change = this.#last.then(() => this.#change(what, work))
    this.#last = change.then(
      () => {},
      () => {},
    )
    return change
  }

  /** Closes the database after all earlier changes have ended. */
  close(): Promise<void> {
    return this.within('closing', async () => {
      await this.#last
      if (this.#state.kind !== 'closed') this.#state = { kind: 'closed', ended: this.#end(this.#state) }
      await this.#state.ended
    })
  }

  /**
   * Runs `work`, which needs no database handle, with the same time limit and error conversion as database operations.
   */
  within<T>(what: string, work: () => Promise<T>, timeoutMs: number = this.#options.timeoutMs): Promise<T> {
    return new Promise((resolve, reject) => {
      const timer = afterRunning(this.#options.scheduler, timeoutMs, () =>
        reject(this.#tooLate(what, timeoutMs)),
      )
      work()
        .then(resolve, (error: unknown) => reject(this.#failure(what, error)))
        .finally(() => timer.cancel())
    })
  }

  async #change<T>(what: string, work: (handle: H) => Promise<T>): Promise<T> {
    let used: H | undefined
    let isOver = false
    let isUnderWay = true
    const limitMs = this.#changeLimit.ms
    const attempt = async (): Promise<T> => {
      try {
        const handle = await this.#healthyHandle()
        // Skip the change if it timed out while the database was opening, because the caller has already received an
        // error.
        if (isOver) throw this.#tooLate(what, limitMs)
        used = handle
        return await work(handle)
      } finally {
        isUnderWay = false
      }
    }
    try {
      return await this.within(what, attempt, limitMs)
    } catch (error) {
      isOver = true
      if (isUnderWay) this.#changeLimit.timedOut()
      const state = this.#state
      if (state.kind === 'sound' && state.handle === used)
        this.#state = { kind: 'doubtful', handle: state.handle }
      throw error
    }
  }

  async #healthyHandle(): Promise<H> {
    const state = this.#state
    switch (state.kind) {
      case 'sound':
        return state.handle
      case 'doubtful':
      case 'shut': {
        const next = this.#openAnew(state.kind === 'shut' ? undefined : state.handle)
        this.#state = { kind: 'opening', next }
        return next
      }
      case 'opening':
        return state.next
      case 'closed':
        throw new CacheError('CLOSED', `${this.#options.place} is closed`)
    }
  }

  async #openAnew(handle: H | undefined): Promise<H> {
    let left = handle
    try {
      await left?.close()
      left = undefined
      const next = await this.#options.open()
      if (this.#state.kind === 'opening') this.#state = { kind: 'sound', handle: next }
      return next
    } catch (error) {
      if (this.#state.kind === 'opening')
        this.#state = left === undefined ? { kind: 'shut' } : { kind: 'doubtful', handle: left }
      throw this.#failure('opening', error)
    }
  }

  async #end(state: Exclude<State<H>, { kind: 'closed' }>): Promise<void> {
    if (state.kind === 'shut') return
    // If opening fails, there is nothing to close.
    const handle = state.kind === 'opening' ? await state.next.catch(() => undefined) : state.handle
    await handle?.close()
  }

  #tooLate(what: string, timeoutMs: number): CacheError {
    const { code, place } = this.#options
    return new CacheError(code, `${what} ${place} took over ${timeoutMs} ms: is its disk healthy?`)
  }

  #failure(what: string, error: unknown): CacheError {
    if (error instanceof CacheError) return error
    const { code, place, failure } = this.#options
    const doing = `${what} ${place}`
    if (failure !== undefined) return failure(doing, error)
    return new CacheError(code, `${doing} failed: ${String(error)}`, { cause: error })
  }
}
