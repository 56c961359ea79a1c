/** The interface for timers. A component that starts a timer must cancel the timer when the component closes. */

export interface Timer {
  /** Cancels the timer, so that its callback does not run after this call. Repeated calls are harmless. */
  cancel(): void
  /** Lets the process end although the timer is pending. Timers on virtual time omit this method. */
  unref?(): void
}

export interface Scheduler {
  /** Runs `task` once, after at least `delayMs` (≥ 0). */
  after(delayMs: number, task: () => void): Timer
  /** Runs `task` once after the current event-loop turn, including its microtasks, and before timers. */
  endOfTurn(task: () => void): void
  /** Runs `task` in the next event-loop turn, after pending I/O. */
  nextTurn(task: () => void): void
  /**
   * Runs `task` as soon as the current socket read has been handled, before microtasks and `endOfTurn` tasks. This is
   * cheaper than `endOfTurn` and `nextTurn`. Returns false and does nothing if no read is being handled, or if more
   * input is likely to be ready.
   */
  tryAfterRead?(task: () => void): boolean
  /**
   * Adjusts a delay so that periodic timers fire together (see the function `alignedMs`). Schedulers on virtual time
   * omit this method.
   */
  alignedMs?(delayMs: number): number
}

/**
 * Adjusts the delay of periodic work that may also run early, so that all such timers of a node fire together. The
 * result is at most 250 ms shorter or 5 ms longer than `delayMs`. Sharing wake-ups helps because waking the process
 * costs more than the work itself.
 */
export function alignedMs(scheduler: Scheduler, delayMs: number): number {
  return scheduler.alignedMs?.(delayMs) ?? delayMs
}

/** Runs `task` after all pending input has been handled, so that the resulting output can be sent in one frame. */
export function afterInput(scheduler: Pick<Scheduler, 'nextTurn' | 'tryAfterRead'>, task: () => void): void {
  if (scheduler.tryAfterRead?.(task) !== true) scheduler.nextTurn(task)
}

const RUNNING_STEP_MS = 1000

/**
 * Starts a timer like `after`, but if this process stalls, at most one second of the stall counts towards the delay.
 * Use this timer for timeouts on work that runs elsewhere, because that work may have stalled too.
 */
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

/**
 * Repeats `task` like `every`, but at the shared wake-up times of `alignedMs`.
 * @param periodMs the period, which must be a multiple of 250
 */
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
