import type { MemoryAccount } from '../../kernel/memory-account.ts'

export const NO_WORDS: Uint32Array = new Uint32Array(0)
/** A policy that got no memory asks again after so many new entries. */
export const RETRY_ENTRIES = 1024

/**
 * Allocates `count` zeroed words in place of `held`, and counts the difference in the node's memory.
 * @returns undefined if there is no room. A policy then goes on with what it has, since a write must not fail for it.
 */
export function replaceWords(
  memory: MemoryAccount,
  held: Uint32Array,
  count: number,
): Uint32Array | undefined {
  const addedBytes = 4 * (count - held.length)
  if (addedBytes > 0 && !memory.makeRoom(addedBytes)) return undefined
  memory.add('engine', addedBytes)
  return count === 0 ? NO_WORDS : new Uint32Array(count)
}
