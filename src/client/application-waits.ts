/**
 * Keeps a closed client from holding the process while it waits for the application's own code, such as a loader or a
 * store, which may never settle. The time limits of those waits still apply if the process lives on for other reasons.
 */

import type { Scheduler, Timer } from '../kernel/scheduler.ts'

interface Listener {
  readonly onClose: () => void
  /** The position in `#listeners`, or −1 once the listener is removed. */
  index: number
}

export class ApplicationWaits implements Scheduler {
  readonly #scheduler: Scheduler
  /** This is not a `Set`, because the hash tables that a busy `Set` discards keep their members alive for a long time. */
  readonly #listeners: Listener[] = []
  #isClosed = false

  constructor(scheduler: Scheduler) {
    this.#scheduler = scheduler
  }

  /** Calls `onClose` when the client closes, or at once if it is closed. Returns the function that removes the listener. */
  whenClosed(onClose: () => void): () => void {
    const listener = { onClose, index: -1 }
    if (this.#isClosed) onClose()
    else listener.index = this.#listeners.push(listener) - 1
    return () => this.#remove(listener)
  }

  /** Starts a timer that does not keep the process alive once the client is closed. */
  after(delayMs: number, task: () => void): Timer {
    const timer = this.#scheduler.after(delayMs, () => {
      remove()
      task()
    })
    const remove = this.whenClosed(() => timer.unref?.())
    return {
      cancel: () => {
        remove()
        timer.cancel()
      },
    }
  }

  endOfTurn(task: () => void): void {
    this.#scheduler.endOfTurn(task)
  }

  nextTurn(task: () => void): void {
    this.#scheduler.nextTurn(task)
  }

  close(): void {
    this.#isClosed = true
    for (let last = this.#listeners.at(-1); last !== undefined; last = this.#listeners.at(-1)) {
      this.#remove(last)
      last.onClose()
    }
  }

  #remove(listener: Listener): void {
    if (listener.index < 0) return
    const last = this.#listeners.pop() as Listener
    if (last !== listener) this.#listeners[listener.index] = last
    last.index = listener.index
    listener.index = -1
  }
}
