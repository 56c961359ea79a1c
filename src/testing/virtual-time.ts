/**
 * Virtual time: a clock and a scheduler that run a whole cluster in one process, deterministically.
 *
 * Tasks run in the order of their due time, then in the order in which they were armed. After each task, all promise
 * continuations are drained (`process.nextTick` runs when none is left), then the end-of-turn tasks, until nothing is
 * left. So code with promises runs as in Node.js, but in one fixed order. Occasionally a real turn of the event loop
 * lets the process handle external events.
 */

import type { Clock } from '../kernel/clock.ts'
import { invalidArgument } from '../kernel/errors.ts'
import { timeLimitMs } from '../kernel/option-checks.ts'
import type { Scheduler, Timer } from '../kernel/scheduler.ts'
import { type Duration, parseDurationMs } from '../kernel/units.ts'
import { RealIo } from './real-io.ts'

/** Wall-clock time at which every run starts: 2024-01-01T00:00:00Z. */
const VIRTUAL_EPOCH_MS = 1_704_067_200_000

/** The number of simulated events between two real turns of the event loop. */
const EVENTS_PER_TURN = 2000
/** The minimum duration for which `advance` may skip idle time. With a shorter duration, `advance` runs every event. */
const LONG_ADVANCE_MS = 600_000
/** While a loader waits for real I/O, virtual time advances in steps of this size. */
const REAL_STEP_MS = 5

export interface VirtualTimer extends Timer {
  readonly cancelled: boolean
}

export interface Runnable {
  run(): void
}

const NOTHING: Runnable = { run() {} }

class Task implements VirtualTimer {
  readonly dueMs: number
  readonly order: number
  what: Runnable
  cancelled = false

  constructor(dueMs: number, order: number, what: Runnable) {
    this.dueMs = dueMs
    this.order = order
    this.what = what
  }

  cancel(): void {
    this.cancelled = true
    // The callback is dropped so that it can be garbage collected, as with a real timer. The cancelled task itself
    // stays in the heap until it is due.
    this.what = NOTHING
  }
}

export class VirtualTime implements Clock, Scheduler {
  #nowMs = 0
  #order = 0
  readonly #heap: Task[] = []
  #endOfTurn: Runnable[] = []
  /** Number of events that ran. */
  events = 0
  /** A hook for checking invariants, called after each task and the promise continuations that the task caused. */
  afterEvent: (() => void) | undefined
  /**
   * If this hook is set, `advance` delegates to it for durations of at least LONG_ADVANCE_MS. The hook is not used
   * while `afterEvent` is set.
   */
  longAdvance: ((durationMs: number) => Promise<void>) | undefined
  /** Detects whether a client's loader is waiting for real I/O. */
  readonly realIo: RealIo = new RealIo(this)

  monotonicMs(): number {
    return this.#nowMs
  }

  wallMs(): number {
    return VIRTUAL_EPOCH_MS + this.#nowMs
  }

  after(delayMs: number, run: () => void): VirtualTimer {
    this.realIo.lastDueMs = this.#nowMs + delayMs
    return this.arm(delayMs, { run })
  }

  /** Like `after`, for callers that pass an object instead of a function. */
  arm(delayMs: number, what: Runnable): VirtualTimer {
    const task = new Task(this.#nowMs + Math.max(0, delayMs), this.#order++, what)
    this.#push(task)
    return task
  }

  endOfTurn(run: () => void): void {
    this.armEndOfTurn({ run })
  }

  armEndOfTurn(what: Runnable): void {
    this.#endOfTurn.push(what)
  }

  nextTurn(task: () => void): void {
    this.after(0, task)
  }

  /** The number of tasks that are scheduled and not cancelled. */
  get pending(): number {
    return this.#heap.reduce((count, task) => count + (task.cancelled ? 0 : 1), 0)
  }

  /** Returns the due time of the earliest matching task, or infinity if no task matches. */
  nextDueMs(matches: (what: Runnable) => boolean): number {
    return this.#heap.reduce(
      (firstMs, task) =>
        task.dueMs < firstMs && !task.cancelled && matches(task.what) ? task.dueMs : firstMs,
      Number.POSITIVE_INFINITY,
    )
  }

  /**
   * Runs everything that is due within the next `duration`, such as `'1h'` or a number of milliseconds, then sets the
   * clock to exactly that time. In an advance of ten minutes or more, a test cluster skips the heartbeats of idle
   * nodes.
   * @throws CacheError INVALID_ARGUMENT
   */
  advance(duration: Duration): Promise<void> {
    const durationMs = Number.isFinite(duration) ? Number(duration) : parseDurationMs(duration)
    if (durationMs >= LONG_ADVANCE_MS && this.longAdvance && !this.afterEvent)
      return this.longAdvance(durationMs)
    return this.runTo(this.#nowMs + durationMs)
  }

  /** Runs every task that is due by `untilMs`, and then sets the clock to that time. */
  async runTo(untilMs: number): Promise<void> {
    await this.#settle()
    for (;;) {
      const task = this.#heap[0]
      if (task === undefined || task.dueMs > untilMs) break
      if (!this.#runNext()) continue
      await this.#settle()
      this.afterEvent?.()
    }
    this.#nowMs = untilMs
  }

  /**
   * Runs until `promise` settles and returns its value. While a loader waits for real I/O, time passes no faster than
   * real time.
   * @param areClientsIdle tells whether no call of a client is under way. The promise then waits for something else,
   * which may be a real request.
   * @throws Error when `limitMs` of virtual time pass first, or no task is left that could settle it.
   */
  async until<T>(promise: Promise<T>, limitMs = 60_000, areClientsIdle?: () => boolean): Promise<T> {
    if (typeof promise?.finally !== 'function')
      throw invalidArgument('give the promise of a call, such as cluster.run(cache.get(key))')
    limitMs = timeLimitMs(limitMs)
    let settled = false
    const watched = promise.finally(() => {
      settled = true
    })
    watched.catch(() => {})
    const untilMs = this.#nowMs + limitMs
    let waitedUntilMs = this.#nowMs
    let isWatched = false
    await this.#settle()
    while (!settled) {
      const task = this.#heap[0]
      if (task === undefined)
        throw new Error('virtual time: nothing is left to run and the promise has not settled')
      if (task.dueMs > untilMs)
        throw new Error(
          `virtual time: the promise has not settled within ${limitMs} ms. Pass a higher limit as the second argument, or use an embedded cache if the promise waits for a slow real request`,
        )
      if (!isWatched && areClientsIdle?.()) {
        isWatched = true
        this.realIo.watchRequest(watched)
      }
      if (this.realIo.isAwaited() && task.dueMs > waitedUntilMs) {
        waitedUntilMs = Math.max(waitedUntilMs, this.#nowMs) + REAL_STEP_MS
        await this.realIo.wait(REAL_STEP_MS)
        await this.#settle()
        continue
      }
      if (!this.#runNext()) continue
      await this.#settle()
      this.afterEvent?.()
    }
    return watched
  }

  /** Runs the next task. The caller must then call `#settle`. @returns false if the task was cancelled */
  #runNext(): boolean {
    const task = this.#pop()
    if (task === undefined || task.cancelled) return false
    this.#nowMs = Math.max(this.#nowMs, task.dueMs)
    this.events++
    task.what.run()
    return true
  }

  /** Drains the promise continuations, then the end-of-turn tasks, until nothing is left. */
  async #settle(): Promise<void> {
    if (this.events % EVENTS_PER_TURN === 0) await new Promise<void>((resolve) => setImmediate(resolve))
    await continuations()
    if (this.#endOfTurn.length > 0) await this.#endTurn()
  }

  async #endTurn(): Promise<void> {
    while (this.#endOfTurn.length > 0) {
      const tasks = this.#endOfTurn
      this.#endOfTurn = []
      for (const task of tasks) task.run()
      await continuations()
    }
  }

  #push(task: Task): void {
    const heap = this.#heap
    let at = heap.length
    heap.push(task)
    while (at > 0) {
      const parent = (at - 1) >> 1
      if (!before(task, heap[parent] as Task)) break
      heap[at] = heap[parent] as Task
      at = parent
    }
    heap[at] = task
  }

  #pop(): Task | undefined {
    const heap = this.#heap
    const top = heap[0]
    const last = heap.pop()
    if (top === undefined || last === undefined || heap.length === 0) return top
    let at = 0
    for (;;) {
      let child = 2 * at + 1
      if (child >= heap.length) break
      if (child + 1 < heap.length && before(heap[child + 1] as Task, heap[child] as Task)) child++
      if (!before(heap[child] as Task, last)) break
      heap[at] = heap[child] as Task
      at = child
    }
    heap[at] = last
    return top
  }
}

/** Resolves once all pending promise continuations have run, which is when `process.nextTick` fires. */
function continuations(): Promise<void> {
  return new Promise((resolve) => process.nextTick(resolve))
}

function before(a: Task, b: Task): boolean {
  return a.dueMs < b.dueMs || (a.dueMs === b.dueMs && a.order < b.order)
}
