import { CacheError } from '../kernel/errors.ts'

/**
 * Throws if an invariant of the engine or a precondition of a call is violated. A violation is always a bug, never bad
 * input. In hot paths `what` must be a constant, because it is evaluated on every call.
 */
export function invariant(holds: boolean, what: string): asserts holds {
  if (!holds) throw broken(what)
}

export function broken(what: string): CacheError {
  return new CacheError('INTERNAL', `storage engine: ${what}`)
}
