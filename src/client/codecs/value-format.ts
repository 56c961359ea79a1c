/** What a codec needs to know of a region that has a schema, a serializer or a version. formats/ implements it. */

import { CacheError } from '../../kernel/errors.ts'
import { shareClass } from '../../kernel/shared-classes.ts'

/**
 * A custom format for values. `decode` must accept what other clients of the cluster wrote with the same serializer. It
 * never receives values in the built-in formats.
 */
export interface Serializer {
  encode(value: unknown): Uint8Array
  /** The bytes are valid only during the call: copy what you keep. */
  decode(bytes: Uint8Array): unknown
  /**
   * Decodes a value exactly as it was written. Implement this if `decode` adapts values to its own schema, so that a
   * region's store gets all fields that the writer gave.
   */
  decodeAsWritten?(bytes: Uint8Array): unknown
}

export interface ValueFormat {
  /** Within one client, formats with the same id decode values identically. The id is never empty. */
  readonly id: string
  /** The region's serializer, or undefined if the client's serializer applies. */
  readonly serializer: 'msgpack' | 'json' | Serializer | undefined
  /** The version of the region's values, or 0 if they have none. */
  readonly version: number
  /** Validates a value against the schema, and returns the schema's output. @throws ValueMismatch */
  check(value: unknown): unknown
  /**
   * Decodes, migrates and validates a stored value.
   * @param version the version with which it was stored
   * @throws ValueMismatch
   */
  read(version: number, decode: () => unknown): unknown
}

/** A value does not fit the schema or version of its region. Reads turn it into a miss. */
export class ValueMismatch extends CacheError {
  static {
    shareClass(ValueMismatch, 'ValueMismatch')
  }

  constructor(message: string, cause?: unknown) {
    super('SERIALIZATION', message, { cause })
  }
}

/** Describes a stored value that a read treated as a miss because of a ValueMismatch. */
export interface Mismatch {
  readonly region: string
  readonly key: string
  /** Says what does not fit. */
  readonly error: CacheError
}

/** Builds the error for a value of the wrong version. The number 0 means that there is no version. */
export function versionMismatchError(storedVersion: number, regionVersion: number): ValueMismatch {
  const describe = (version: number): string => (version === 0 ? 'no version' : `the version v${version}`)
  return new ValueMismatch(
    `the stored value has ${describe(storedVersion)}, and this region has ${describe(regionVersion)}`,
  )
}
