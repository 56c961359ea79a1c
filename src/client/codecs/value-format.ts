/** What a codec needs to know of a region that has a schema, a serializer or a version. formats/ implements it. */

import { CacheError } from '../../kernel/errors.ts'

/**
 * A custom format for values. `decode` must accept what other clients of the cluster wrote with the same serializer. It
 * never receives values in the built-in formats.
 */
export interface Serializer {
  encode(value: unknown): Uint8Array
  /** The bytes are valid only during the call: copy what you keep. */
  decode(bytes: Uint8Array): unknown
  /** For a `decode` that adapts values to its own schema: returns all that the writer gave. A region's store gets this. */
  decodeAsWritten?(bytes: Uint8Array): unknown
}

export interface ValueFormat {
  /** Within one client, formats with the same id read the same values. Never empty. */
  readonly id: string
  /** Undefined: the client's. */
  readonly serializer: 'msgpack' | 'json' | Serializer | undefined
  /** 0: none. */
  readonly version: number
  /** Returns what a read of this value would return. @throws ValueMismatch */
  check(value: unknown): unknown
  /** Returns the value for the application. @param version of the stored value @throws ValueMismatch */
  read(version: number, decode: () => unknown): unknown
}

/** A value does not fit the schema or version of its region. Reads turn it into a miss. */
export class ValueMismatch extends CacheError {
  constructor(message: string, cause?: unknown) {
    super('SERIALIZATION', message, { cause })
  }
}

/** A stored value that a read took for a miss. */
export interface Mismatch {
  readonly region: string
  readonly key: string
  /** Says what does not fit. */
  readonly error: CacheError
}

/** 0 stands for no version. */
export function otherVersion(stored: number, wanted: number): ValueMismatch {
  const name = (version: number): string => (version === 0 ? 'no version' : `the version v${version}`)
  return new ValueMismatch(`the stored value has ${name(stored)}, and this region has ${name(wanted)}`)
}
