/**
 * The format of values that plain MessagePack cannot represent: a table of plain nodes.
 *
 * The table is an array. Element 0 is the root value, encoded as a member, and the nodes follow from index 1. A node is
 * an array of its tag and its members. A member is either a value itself (a primitive, Date, Buffer or typed array) or
 * an array: `[n]` refers to node n, and `[]` is a hole of a sparse array.
 *
 * If the container in node n, such as an array or Map, has extra named properties, they get a separate node that
 * nothing refers to: `[6, [n], name, member, …]`. That node reuses tag 6 (−0), because earlier releases reject unknown
 * tags but accept an unused −0.
 *
 * A node with the tag `builtIn` holds the name of a class of built-ins.ts, and the parts of the instance. The two tags
 * after it have the layout of `error`. Clients before 2.0 reject these three tags, so they fail instead of returning a
 * value of another type.
 */

export const Tag = {
  array: 0,
  object: 1,
  map: 2,
  set: 3,
  regExp: 4,
  error: 5,
  negativeZero: 6,
  text: 7,
  arrayBuffer: 8,
  dataView: 9,
  builtIn: 10,
  suppressedError: 11,
  domException: 12,
} as const

export type Node = unknown[]

const HIDDEN_OF_ERROR: readonly string[] = ['cause', 'errors']
const HIDDEN_OF_SUPPRESSED_ERROR: readonly string[] = [...HIDDEN_OF_ERROR, 'error', 'suppressed']

/**
 * Returns the members that are not enumerable on a built-in error with this tag. They follow the name, message and stack
 * in the error's node, before its enumerable members.
 */
export function hiddenMembersOf(errorTag: unknown): readonly string[] {
  return errorTag === Tag.suppressedError ? HIDDEN_OF_SUPPRESSED_ERROR : HIDDEN_OF_ERROR
}
