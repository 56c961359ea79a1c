/**
 * Returns the same integer, in V8's unboxed small-integer representation if it fits in 32 bits.
 *
 * An integer that is read from a Float64Array is a boxed double. Once a field has held such a number, V8 boxes that
 * field in all objects of the class, and each access can cost another cache miss.
 */
export function unboxed(integer: number): number {
  return Math.trunc(integer)
}
