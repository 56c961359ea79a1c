/**
 * Gives a loader's context its `signal`. Node.js creates a signal on first use, which is slow, and most loaders need none.
 *
 * All contexts share one pair of accessors. Those of an object literal would be allocated in V8's old generation, and
 * would keep the whole load and its value alive until a full collection.
 */

const CONTROLLER = Symbol('controller')

/** It is an own, enumerable property, so that a copy of the context has the signal too. */
const SIGNAL: PropertyDescriptor & ThisType<{ readonly [CONTROLLER]: AbortController }> = {
  enumerable: true,
  configurable: true,
  get() {
    return this[CONTROLLER].signal
  },
  // A loader in JavaScript may replace the signal before it passes the context on.
  set(value: unknown) {
    Object.defineProperty(this, 'signal', { value, writable: true })
  },
}

export function addLazySignal(
  context: object,
  controller: AbortController,
): asserts context is { signal: AbortSignal } {
  Object.defineProperty(context, CONTROLLER, { value: controller, configurable: true })
  Object.defineProperty(context, 'signal', SIGNAL)
}
