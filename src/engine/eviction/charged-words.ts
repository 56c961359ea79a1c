import type { MemoryAccount } from '../../kernel/memory/memory-account.ts'

export const NO_WORDS: Uint32Array = new Uint32Array(0)
/** If an eviction policy fails to allocate memory, it tries again after this many new entries. */
export const RETRY_ENTRIES = 1024

/**
 * Allocates `count` zeroed words to replace `held`, and charges the difference to the node's memory account.
 * @returns undefined if there is not enough memory. The eviction policy then keeps its old array, because its
 * bookkeeping must not make a write fail.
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
