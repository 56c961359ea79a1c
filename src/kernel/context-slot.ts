/** The part of AsyncLocalStorage that ringcache uses: a value that propagates through promises and callbacks. */
export interface ContextSlot<T> {
  getStore(): T | undefined
  run<R>(value: T, task: () => R): R
}
