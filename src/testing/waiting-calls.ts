/**
 * Emits a warning that explains why a test has ended early. A cache call that is awaited without `cluster.run` never
 * settles, because virtual time does not advance. The process then runs out of work, and Node.js reports only that a
 * promise is pending.
 */

import type { ProcessHold } from '../kernel/process-hold.ts'

/**
 * The open test clusters that have unfinished calls. They share one `beforeExit` listener, because Node.js warns about
 * more than ten listeners.
 */
const waiting = new Set<WaitingCalls>()

/** Tracks whether the clients of one test cluster have calls under way. */
export class WaitingCalls implements ProcessHold {
  #holdCount = 0
  #isClosed = false

  constructor() {
    process.off('beforeExit', warnIfWaiting).prependListener('beforeExit', warnIfWaiting)
  }

  get isEmpty(): boolean {
    return this.#holdCount === 0
  }

  hold(): void {
    if (this.#holdCount++ === 0 && !this.#isClosed) waiting.add(this)
  }

  release(): void {
    if (--this.#holdCount === 0) waiting.delete(this)
  }

  close(): void {
    this.#isClosed = true
    waiting.delete(this)
  }
}

function warnIfWaiting(): void {
  if (waiting.size === 0) return
  waiting.clear()
  process.emitWarning(
    'a call to a test cluster cannot end, because virtual time stands still: pass its promise to cluster.run, as in `await cluster.run(cache.get(key))`',
    'CacheWarning',
  )
}
