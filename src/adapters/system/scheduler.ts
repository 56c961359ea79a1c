/**
 * Implements the Scheduler port with Node's timers.
 *
 * `endOfTurn` must run after the microtasks. A nextTick callback requested from ordinary code runs *before* them, but
 * one requested from a microtask runs when the microtask queue is empty. So the request goes through a microtask. The
 * tasks of one event-loop turn share it, so each costs one array push.
 *
 * Tasks run in no request's async context.
 *
 * Timers of `systemScheduler` keep the process alive. Their owners must cancel them when they close. Those of
 * `backgroundScheduler` do not: an embedded cache has nothing to do once the application has ended.
 */

import type { LoopScheduler } from '../../kernel/loop-scheduler.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import { inSharedContext } from './async-context.ts'
import { systemClock } from './clock.ts'
import { readTasks } from './read-tasks.ts'

/** The event loop counts as held when it has not turned for this long, in milliseconds. */
const HELD_MS = 5
/** `queueMicrotask` would create an async resource for each call. */
const RESOLVED = Promise.resolve()
/** Aligned delays end at multiples of this on the wall clock. So the nodes of a cluster wake up together, too. */
const GRID_MS = 250
/** A timer that has fired a little early must not be set to the same moment again. */
const EARLY_MS = 5

/** Implements `alignedMs` of kernel/scheduler.ts. */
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
      // Reached with tasks left only if one threw; the others still run.
      for (; done < tasks.length; done++) this.endOfTurn(tasks[done] as () => void)
      // Setting the length to 0 would free the array's memory, which the next turn needs again.
      while (tasks.length > 0) tasks.pop()
      this.#spare = tasks
    }
  }
  /** When this turn was first seen. Undefined until somebody asks. */
  #turnSinceMs: number | undefined
  readonly #turned = (): void => {
    this.#turnSinceMs = undefined
  }

  /** @param nowMs monotonic milliseconds */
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
