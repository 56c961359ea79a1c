/** A value that follows promises and callbacks, as a port: the part of AsyncLocalStorage that is used. */
export interface ContextSlot<T> {
  getStore(): T | undefined
  run<R>(value: T, task: () => R): R
  /** Stops following until the next `run`. Before Node.js 24, following slows every promise of the process. */
  disable(): void
}
