/** A value as bytes of its own. Unlike its objects, they have a known size, and keep no larger buffer alive. */

import { deserialize, serialize } from 'node:v8'

export interface PackedValue<T> {
  readonly bytes: number
  unpack(): T
}

/** Undefined for a value that `structuredClone` would refuse. */
export function packed<T>(value: T): PackedValue<T> | undefined {
  try {
    const content = serialize(value)
    return { bytes: content.length, unpack: () => deserialize(content) }
  } catch {
    return undefined
  }
}
