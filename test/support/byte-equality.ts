/** Lets `toEqual` compare equal bytes in one step. It takes a second for some hundred kilobytes otherwise. */

import { expect } from 'vitest'

function areSameBytes(a: unknown, b: unknown): true | undefined {
  const areBytes = a instanceof Uint8Array && b instanceof Uint8Array && a.constructor === b.constructor
  // All other cases are left to the usual comparison.
  return areBytes && Buffer.compare(a, b) === 0 ? true : undefined
}

expect.addEqualityTesters([areSameBytes])
