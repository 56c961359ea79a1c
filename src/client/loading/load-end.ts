/**
 * Describes the outcome of a `getOrSet` loader. Several concurrent calls may share one load. Each gets its own copy of
 * the value, because callers may modify what they receive.
 */

import type { RegionHandle } from '../calls/target.ts'
import type { ValueCodec } from '../codecs/value-codec.ts'
import { isImmutable } from '../near-caches/shared-values.ts'
import type { SetMutation } from '../operations/set.ts'

export interface LoadOutcome {
  readonly value: unknown
  readonly error: unknown
  readonly isFailed: boolean
  /** Whether the loader failed because its caller aborted. Such a failure is not counted against the database. */
  readonly isAborted: boolean
  /**
   * If nothing was stored and the primary has confirmed that the entry did not change during the load, this is the
   * number of the last FETCH that was submitted before the request for that confirmation. Otherwise it is 0.
   */
  readonly confirmedUpToRequest: number
  /** Makes the value for another caller. Undefined if it can't be copied. */
  readonly copy: (() => unknown) | undefined
}

export function successOutcome(value: unknown): LoadOutcome {
  return {
    value,
    error: undefined,
    isFailed: false,
    isAborted: false,
    confirmedUpToRequest: 0,
    copy: undefined,
  }
}

export function failureOutcome(error: unknown): LoadOutcome {
  return { ...successOutcome(undefined), error, isFailed: true }
}

/** Returns the outcome for another caller that waited, or undefined if that caller has to run its own load. */
export function outcomeForWaiter(end: LoadOutcome): LoadOutcome | undefined {
  if (end.isFailed) return end.isAborted ? undefined : end
  return end.copy && successOutcome(end.copy())
}

/**
 * Returns a function that makes copies of the value's current state, decoded as a cache hit would be. Returns undefined
 * if the value cannot be copied.
 */
export function copierOf(
  values: ValueCodec,
  region: RegionHandle,
  value: unknown,
): (() => unknown) | undefined {
  if (isImmutable(value)) return () => value
  if (region.format !== undefined) {
    const snapshot = values.snapshot(value)
    return snapshot && (() => values.decode(snapshot.codec, snapshot.bytes, snapshot.start, snapshot.end))
  }
  try {
    values.encode(value)
  } catch {
    return plainCopier(value)
  }
  const { codec } = values
  const bytes = Buffer.from(values.bytes.subarray(values.start, values.end))
  // Each copy gets its own bytes, because a custom serializer may hold on to them.
  return () => values.decode(codec, Buffer.from(bytes), 0, bytes.length, true)
}

/**
 * Returns a function that makes copies from the bytes of a write, since the first caller may have changed the original.
 */
export function copierOfStored(
  values: ValueCodec,
  region: RegionHandle,
  key: string,
  { codec, value }: SetMutation,
): (() => unknown) | undefined {
  const bytes = Buffer.from(value as Uint8Array)
  try {
    return copierOf(values, region, values.decode(codec, bytes, 0, bytes.length, true, region, key))
  } catch {
    return undefined
  }
}

/** Copies plain objects and arrays that cannot be serialized, such as an object that contains a function. */
function plainCopier(value: unknown): (() => unknown) | undefined {
  const copy = (part: unknown): unknown => {
    if (isImmutable(part)) return part
    if (Array.isArray(part)) return part.map(copy)
    if (Object.getPrototypeOf(part) !== Object.prototype) throw new TypeError('no plain object')
    return Object.fromEntries(Object.entries(part as object).map(([name, member]) => [name, copy(member)]))
  }
  try {
    const original = copy(value)
    return () => copy(original)
  } catch {
    return undefined
  }
}

/** Whether a loader failed because the request that called it was cancelled. */
export function isCallersAbort(error: unknown, signal: AbortSignal | undefined): boolean {
  if (signal?.aborted === true) return true
  const { name, cause } = (error ?? {}) as Partial<Error>
  // An abort caused by the query's own time limit is a real failure.
  return name === 'AbortError' && (cause as Partial<Error> | undefined)?.name !== 'TimeoutError'
}
