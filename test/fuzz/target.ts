/**
 * Defines a fuzz target: one parser of the product, together with valid samples from which the fuzzer derives its
 * inputs.
 */

import type { ErrorCode } from '../../src/kernel/errors.ts'

export interface Target<Meaning = unknown> {
  readonly name: string
  /** Returns the valid inputs that the fuzzer mutates. */
  samples(): readonly Uint8Array[]
  /** Tokens of this format that the fuzzer inserts into inputs. */
  readonly words?: readonly string[]
  /** The number of leading bytes that are usually not mutated, so that inputs get past the parser's first check. */
  readonly headBytes?: number
  /** Gives a changed input a valid checksum, if the format has one. */
  seal?(input: Uint8Array): Uint8Array
  /**
   * Parses one input.
   * @throws CacheError with one of the codes in `refusals` if the input is malformed
   */
  read(input: Uint8Array): Meaning | Promise<Meaning>
  /**
   * Encodes a result of `read` again. Parsing the returned bytes must give the same result. Returns undefined if the
   * product never writes such a value.
   */
  write?(meaning: Meaning): Uint8Array | undefined
  /**
   * Whether a parsed value may change the first time that it is encoded and parsed again. Such a change is possible if
   * other encoders produce forms that this release never writes. Further round trips must leave the value unchanged.
   */
  readonly settles?: boolean
  /** The documented error codes with which the parser may reject an input. */
  readonly refusals: readonly ErrorCode[]
  /** The maximum number of ByteReader calls per byte of input. The default is 8. */
  readonly stepsPerByte?: number
}

/** Type-checks a target against the result type of its parser, and returns it as a general `Target`. */
export function target<Meaning>(described: Target<Meaning>): Target {
  return described as Target
}

export function bytesOfText(text: string): Uint8Array {
  return new TextEncoder().encode(text)
}

/** Decodes UTF-8, and replaces malformed sequences with U+FFFD. */
export function textOfBytes(bytes: Uint8Array): string {
  return new TextDecoder('utf-8', { ignoreBOM: true }).decode(bytes)
}
