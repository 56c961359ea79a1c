/**
 * Limits how long a node works for one client before it serves others: OPERATIONS_MAX operations or SLICE_MS_MAX. Most
 * operations take microseconds, so the clock is read only after operations that may take longer.
 */

import type { Clock } from '../kernel/clock.ts'
import { afterInput, type Scheduler } from '../kernel/scheduler.ts'
import { TaskQueue } from '../kernel/timing/task-queue.ts'
import { specOf } from '../wire/operation-specs.ts'

type TurnScheduler = Pick<Scheduler, 'nextTurn' | 'endOfTurn' | 'tryAfterRead'>

const OPERATIONS_MAX = 2048
const SLICE_MS_MAX = 5
/** The most streams that send in one event-loop turn. Each write takes up to 50 µs, most of it in the kernel. */
export const STREAMS_PER_TURN = 256

export class TimeSlice {
  readonly #clock: Clock
  #operationsLeft = 0
  #deadlineMs = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get isOver(): boolean {
    return this.#operationsLeft <= 0
  }

  begin(nowMs: number): void {
    this.#operationsLeft = OPERATIONS_MAX
    this.#deadlineMs = nowMs + SLICE_MS_MAX
  }

  /** Counts one operation against the slice. */
  countOperation(): void {
    this.#operationsLeft--
  }

  checkTimeAfter(opcode: number): void {
    if (specOf(opcode).isSlow && this.#clock.monotonicMs() >= this.#deadlineMs) this.#operationsLeft = 0
  }
}

/**
 * Schedules what streams send. When one change concerns very many clients, the streams beyond STREAMS_PER_TURN wait for
 * later turns.
 */
export class SendScheduler implements TurnScheduler {
  /** The bytes of responses that wait for slow clients or for other nodes, on all streams. */
  unsentBytes = 0
  readonly #scheduler: TurnScheduler
  readonly #taskQueue: TaskQueue
  #endOfTurnSendCount = 0

  constructor(scheduler: TurnScheduler) {
    this.#scheduler = scheduler
    this.#taskQueue = new TaskQueue({ nextTurn: (task) => afterInput(scheduler, task) }, STREAMS_PER_TURN)
  }

  /** On a node with little input, `send` may run already at the end of the current read. */
  nextTurn(send: () => void): void {
    this.#taskQueue.enqueue(send)
  }

  endOfTurn(send: () => void): void {
    if (this.#endOfTurnSendCount >= STREAMS_PER_TURN) {
      this.#taskQueue.enqueue(send)
      return
    }
    this.#endOfTurnSendCount++
    this.#scheduler.endOfTurn(() => {
      this.#endOfTurnSendCount--
      send()
    })
  }
}
