/**
 * A value that has been serialized into a buffer of its own. Unlike the original objects, the serialized form has a
 * known size and keeps no larger buffer alive.
 */

import { deserialize, serialize } from 'node:v8'

export interface PackedValue<T> {
  readonly bytes: number
  unpack(): T
}

/** Serializes a value. Returns undefined for a value that `structuredClone` would refuse. */
export function packed<T>(value: T): PackedValue<T> | undefined {
  try {
    const content = serialize(value)
    return { bytes: content.length, unpack: () => deserialize(content) }
  } catch {
    return undefined
  }
}
