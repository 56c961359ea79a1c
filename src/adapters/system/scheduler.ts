/**
 * Implements the Scheduler port with Node's timers.
 *
 * `endOfTurn` tasks must run after the microtasks. A nextTick callback runs *before* the microtasks if ordinary code
 * schedules it, but after the microtask queue has emptied if a microtask schedules it. `endOfTurn` therefore calls
 * nextTick from a microtask. All tasks of one event-loop turn share that callback, so each task costs one array push.
 *
 * Tasks run outside the async context of any request.
 *
 * Timers of `systemScheduler` keep the process alive, so their owners must cancel them on close. Timers of
 * `backgroundScheduler` do not keep the process alive, because an embedded cache has nothing to do once the application
 * has ended.
 */

import type { Timer } from '../../kernel/scheduler.ts'
import type { LoopScheduler } from '../../kernel/timing/loop-scheduler.ts'
import { inSharedContext } from './async-context.ts'
import { systemClock } from './clock.ts'
import { readTasks } from './read-tasks.ts'

/** The event loop counts as blocked once its current turn has lasted this many milliseconds. */
const HELD_MS = 5
/**
 * A resolved promise for scheduling microtasks. `queueMicrotask` is avoided, because it creates an async resource for
 * each call.
 */
const RESOLVED = Promise.resolve()
/**
 * `alignedTo` adjusts delays to end at wall-clock multiples of this interval. Timers then fire together, even across
 * the nodes of a cluster.
 */
const GRID_MS = 250
/**
 * The tolerance for timers that fire slightly before a multiple of GRID_MS. Without the tolerance, a repeating timer
 * would be scheduled for that same multiple again.
 */
const EARLY_MS = 5

/**
 * Adjusts a delay so that it ends at a wall-clock multiple of GRID_MS. Short delays stay unchanged. This implements
 * `alignedMs` of kernel/scheduler.ts.
 */
export function alignedTo(wallMs: number, delayMs: number): number {
  if (delayMs < GRID_MS / 2) return delayMs
  const aligned = Math.floor((wallMs + delayMs + EARLY_MS) / GRID_MS) * GRID_MS - wallMs
  return aligned > EARLY_MS ? aligned : delayMs
}

class SystemTimer implements Timer {
  readonly #handle: NodeJS.Timeout

  constructor(delayMs: number, task: () => void, isBackground: boolean) {
    this.#handle = inSharedContext((ms) => setTimeout(task, ms), delayMs)
    if (isBackground) this.#handle.unref()
  }

  cancel(): void {
    clearTimeout(this.#handle)
  }

  unref(): void {
    this.#handle.unref()
  }
}

export class SystemScheduler implements LoopScheduler {
  readonly #isBackground: boolean
  readonly #nowMs: () => number
  #tasks: (() => void)[] = []
  #spare: (() => void)[] = []
  readonly #hop = (): void => inSharedContext(process.nextTick, this.#run)
  readonly #run = (): void => {
    const tasks = this.#tasks
    this.#tasks = this.#spare
    let done = 0
    try {
      while (done < tasks.length) (tasks[done++] as () => void)()
    } finally {
      // If a task has thrown, reschedule the remaining tasks so that they still run.
      for (; done < tasks.length; done++) this.endOfTurn(tasks[done] as () => void)
      // Empty the array with `pop`. Setting the length to 0 would free the array's memory, which the next event-loop
      // turn needs again.
      while (tasks.length > 0) tasks.pop()
      this.#spare = tasks
    }
  }
  /** The time of the first call of `isLoopHeld` in the current event-loop turn, or undefined before that call. */
  #turnSinceMs: number | undefined
  readonly #turned = (): void => {
    this.#turnSinceMs = undefined
  }

  /** @param nowMs returns the monotonic time in milliseconds */
  constructor(isBackground: boolean, nowMs: () => number) {
    this.#isBackground = isBackground
    this.#nowMs = nowMs
  }

  after(delayMs: number, task: () => void): Timer {
    return new SystemTimer(delayMs, task, this.#isBackground)
  }

  endOfTurn(task: () => void): void {
    if (this.#tasks.push(task) === 1) void RESOLVED.then(this.#hop)
  }

  nextTurn(task: () => void): void {
    inSharedContext(setImmediate, task)
  }

  tryAfterRead(task: () => void): boolean {
    return readTasks.tryAdd(task)
  }

  alignedMs(delayMs: number): number {
    return alignedTo(systemClock.wallMs(), delayMs)
  }

  isLoopHeld(): boolean {
    const nowMs = this.#nowMs()
    if (this.#turnSinceMs === undefined) {
      this.#turnSinceMs = nowMs
      setImmediate(this.#turned)
    }
    return nowMs - this.#turnSinceMs >= HELD_MS
  }
}

const monotonicMs = (): number => systemClock.monotonicMs()

export const systemScheduler: LoopScheduler = new SystemScheduler(false, monotonicMs)
export const backgroundScheduler: LoopScheduler = new SystemScheduler(true, monotonicMs)
