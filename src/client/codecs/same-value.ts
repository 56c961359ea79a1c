/** Compares values by their content. */

import { isDeepStrictEqual } from 'node:util'
import { writeGraph } from './graph-writer.ts'
import { isPlain } from './plain-value.ts'

/**
 * Whether `value` equals a value that was decoded from the cache. `isDeepStrictEqual` alone takes any two Temporal
 * objects of one type for equal, so values that are not plain are also compared in their stored form. That comparison
 * depends on the order of members, so the result may be false for equal values.
 */
export function isSameValue(value: unknown, decoded: unknown): boolean {
  if (!isDeepStrictEqual(value, decoded)) return false
  return isPlain(decoded) || isDeepStrictEqual(writeGraph(value), writeGraph(decoded))
}
