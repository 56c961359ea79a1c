/**
 * Schedules what streams send. When one change concerns very many clients, the streams beyond STREAMS_PER_TURN wait for
 * later turns.
 */

import { afterInput, type Scheduler } from '../kernel/scheduler.ts'
import { TaskQueue } from '../kernel/timing/task-queue.ts'

type TurnScheduler = Pick<Scheduler, 'nextTurn' | 'endOfTurn' | 'tryAfterRead'>

/** The most streams that send in one event-loop turn. Each write takes up to 50 µs, most of it in the kernel. */
export const STREAMS_PER_TURN = 256

export class SendScheduler implements TurnScheduler {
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
