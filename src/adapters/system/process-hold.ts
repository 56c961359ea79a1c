/**
 * Keeps the process alive while it awaits work that has no socket and no referenced timer (see `backgroundScheduler`).
 * Node.js exits when only unreferenced timers are left, so a dummy timer is referenced during the wait.
 */

import type { ProcessHold } from '../../kernel/process-hold.ts'

/** The longest timer interval that Node.js supports, in milliseconds (about 24 days). */
const INTERVAL_MS = 2 ** 31 - 1

export class SystemProcessHold implements ProcessHold {
  readonly #timer: NodeJS.Timeout = setInterval(() => {}, INTERVAL_MS).unref()
  #count = 0

  hold(): void {
    if (this.#count++ === 0) this.#timer.ref()
  }

  release(): void {
    if (--this.#count === 0) this.#timer.unref()
  }

  close(): void {
    clearInterval(this.#timer)
  }
}
