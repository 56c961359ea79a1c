/** Timers, as a port. The component that starts a timer must cancel it when it closes. */

export interface Timer {
  /** Idempotent. The callback does not run after this returns. */
  cancel(): void
}

export interface Scheduler {
  /** Runs `task` once, after at least `delayMs` (≥ 0). */
  after(delayMs: number, task: () => void): Timer
  /** Runs `task` once after the current event-loop turn, including its microtasks, and before timers. */
  endOfTurn(task: () => void): void
  /** Runs `task` in the next event-loop turn, after pending I/O. */
  nextTurn(task: () => void): void
  /**
   * Runs `task` as soon as the current read of a socket has been handled, ahead of microtasks and `endOfTurn`. That is cheaper
   * than the other two ways. Returns false, and does nothing, outside a read or if more input is likely to be ready.
   */
  tryAfterRead?(task: () => void): boolean
  /** See `alignedMs`. Missing where time is virtual. */
  alignedMs?(delayMs: number): number
}

/**
 * The delay for periodic work of a node that may as well run earlier. It ends at a moment that all such work shares, at
 * most 250 ms earlier or 5 ms later: waking up costs a process more than the work does.
 */
export function alignedMs(scheduler: Scheduler, delayMs: number): number {
  return scheduler.alignedMs?.(delayMs) ?? delayMs
}

/** Runs `task` once the input that is ready has been handled, so that all output which that input causes can share a frame. */
export function afterInput(scheduler: Pick<Scheduler, 'nextTurn' | 'tryAfterRead'>, task: () => void): void {
  if (scheduler.tryAfterRead?.(task) !== true) scheduler.nextTurn(task)
}

const RUNNING_STEP_MS = 1000

/** As `after`, for a limit on the work of others. A stall of this process counts for a second at most, because they may have stalled too. */
export function afterRunning(scheduler: Scheduler, delayMs: number, task: () => void): Timer {
  let timer: Timer
  const arm = (leftMs: number): void => {
    timer = scheduler.after(
      Math.min(leftMs, RUNNING_STEP_MS),
      leftMs > RUNNING_STEP_MS ? () => arm(leftMs - RUNNING_STEP_MS) : task,
    )
  }
  arm(delayMs)
  return { cancel: () => timer.cancel() }
}

/** Repeats `task` until cancelled. The delay counts from the end of a run, so runs never overlap. */
export function every(scheduler: Scheduler, periodMs: number, task: () => void): Timer {
  return repeat(scheduler, () => periodMs, task)
}

/** As `every`, at the moments of `alignedMs`. @param periodMs a multiple of 250 */
export function everyAligned(scheduler: Scheduler, periodMs: number, task: () => void): Timer {
  return repeat(scheduler, () => alignedMs(scheduler, periodMs), task)
}

function repeat(scheduler: Scheduler, delayMs: () => number, task: () => void): Timer {
  let timer: Timer | undefined
  let cancelled = false
  const arm = (): void => {
    timer = scheduler.after(delayMs(), () => {
      task()
      if (!cancelled) arm()
    })
  }
  arm()
  return {
    cancel(): void {
      cancelled = true
      timer?.cancel()
    },
  }
}

/** A timer for rare work: it is armed only after `wake`. */
export interface SleepingTimer extends Timer {
  /** Runs the task after one period, or earlier if a run is already planned. */
  wake(): void
}

/** Runs `task` one period after `wake`, and again after each run that returns true. */
export function onDemand(scheduler: Scheduler, periodMs: number, task: () => boolean): SleepingTimer {
  let timer: Timer | undefined
  let cancelled = false
  const wake = (): void => {
    if (timer === undefined && !cancelled) timer = scheduler.after(periodMs, run)
  }
  const run = (): void => {
    timer = undefined
    if (task()) wake()
  }
  return {
    wake,
    cancel(): void {
      cancelled = true
      timer?.cancel()
    },
  }
}
