/**
 * Returns the same integer, in the form that V8 stores inside an object if it has at most 32 bits. An integer that is
 * read from a Float64Array is a boxed double. Once a field has held such a number, V8 boxes that field in all objects of
 * the class, and each access can cost another cache miss.
 */
export function unboxed(integer: number): number {
  return Math.trunc(integer)
}
