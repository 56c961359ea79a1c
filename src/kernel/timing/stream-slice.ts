/**
 * Limits how long the frames of one stream run as they arrive, which is cheapest. Once a stream has worked for a whole
 * slice without a break, the rest of its frames becomes a task of the work scheduler.
 */

import { STEP_MS_MIN, type Task, URGENT, type WorkScheduler } from './work-scheduler.ts'
import type { WorkKind } from './work-times.ts'

/** Frames that follow each other more closely come from one read of the socket, and so share a slice. */
const BREAK_MS = 0.05

export class StreamSlice {
  /** Whether the stream has used up its slice, and must do nothing until `resume` is called. */
  isOver = false
  readonly #work: WorkScheduler
  readonly #kind: WorkKind
  readonly #isPeer: boolean
  readonly #task: Task
  #isScheduled = false
  #usedMs = 0
  #checkedMs = Number.NEGATIVE_INFINITY

  /**
   * @param isPeer whether the frames come from another node. They arrive only after `resume` has returned, where the
   * scheduler cannot time them. So the step counts as long as the stream's last slice. Otherwise it would seem free, and
   * get nearly every turn.
   */
  constructor(
    work: WorkScheduler,
    kind: WorkKind,
    resume: () => void,
    { isPeer = false }: { readonly isPeer?: boolean } = {},
  ) {
    this.#work = work
    this.#kind = kind
    this.#isPeer = isPeer
    const step = (): boolean => {
      if (isPeer) work.charge(this.#usedMs)
      this.isOver = false
      this.#usedMs = 0
      this.#isScheduled = true
      resume()
      this.#isScheduled = false
      return false
    }
    this.#task = work.task(kind, step, () => URGENT)
  }

  /** Call this before the stream begins to work. */
  begin(nowMs: number): void {
    if (nowMs - this.#checkedMs > BREAK_MS) this.#usedMs = 0
    this.#checkedMs = nowMs
  }

  /**
   * Counts the work since the last call, and sets `isOver`.
   * @param leastMs the least time that the work can have taken, which counts on virtual time
   */
  check(leastMs: number): void {
    const work = this.#work
    const nowMs = work.clock.monotonicMs()
    if (!this.#isScheduled) work.times.record(this.#kind, this.#checkedMs, nowMs)
    if (this.#isPeer) work.recordPeerWork(nowMs - this.#checkedMs)
    const removalsMs = work.uncheckedRemovals * STEP_MS_MIN
    work.uncheckedRemovals = 0
    if (this.#isScheduled) work.charge(removalsMs)
    this.#usedMs += Math.max(leastMs + removalsMs, nowMs - this.#checkedMs)
    this.#checkedMs = nowMs
    const sliceMs = this.#isPeer ? work.peerSliceMs(nowMs) : work.sliceMs(nowMs)
    if (this.#isScheduled ? !work.isSliceOver() : this.#usedMs < sliceMs) return
    this.isOver = true
    this.#task.wake()
  }
}
