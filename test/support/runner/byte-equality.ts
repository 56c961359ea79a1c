/**
 * Makes `toEqual` compare equal byte arrays in one step. The default comparison takes a second for a few hundred
 * kilobytes.
 */

import { expect } from 'vitest'

function areSameBytes(a: unknown, b: unknown): true | undefined {
  const areBytes = a instanceof Uint8Array && b instanceof Uint8Array && a.constructor === b.constructor
  // Returning undefined leaves all other cases to Vitest's default comparison.
  return areBytes && Buffer.compare(a, b) === 0 ? true : undefined
}

expect.addEqualityTesters([areSameBytes])
