/**
 * Hands out the numbered slots of a table that is allocated in chunks, such as the rows of entries or the pages of the
 * key index. Each chunk has its own free list, and one chunk is filled before the next is used. The slots in use
 * therefore gather in few chunks as the table shrinks, and the empty chunks can be released.
 *
 * The table stores the links of the free lists in its free slots, so the pool needs no memory per slot.
 */

/** Ends a free list. */
export const NO_SLOT = 0x7fff_ffff

/** Marks a chunk that has no memory. */
const RELEASED = -1

export class SlotPool {
  readonly #shift: number
  /** For each chunk, the first slot of its free list, and the number of its slots that are in use. */
  readonly #firstFree: number[] = []
  readonly #used: number[] = []
  /** The chunks that have free slots. Slots are taken from the last one. */
  #open: number[] = []
  #chunkCount = 0
  #usedCount = 0

  /** @param shift the binary logarithm of the number of slots in a chunk */
  constructor(shift: number) {
    this.#shift = shift
  }

  get usedCount(): number {
    return this.#usedCount
  }

  /** The number of chunks that have memory. */
  get chunkCount(): number {
    return this.#chunkCount
  }

  /** The slot that `take` takes next, or NO_SLOT if a chunk must be added first. */
  get next(): number {
    const open = this.#open
    return open.length === 0 ? NO_SLOT : (this.#firstFree[open[open.length - 1] as number] as number)
  }

  /** The number that the next added chunk gets. */
  get nextChunk(): number {
    const released = this.#used.indexOf(RELEASED)
    return released < 0 ? this.#used.length : released
  }

  /**
   * Adds the chunk `nextChunk`, for which the table has allocated memory.
   * @param link stores the next free slot in a slot
   * @param firstSlot slots below this number are never handed out
   */
  addChunk(link: (slot: number, nextFree: number) => void, firstSlot = 0): void {
    const chunk = this.nextChunk
    const [start, end] = [Math.max(firstSlot, chunk << this.#shift), (chunk + 1) << this.#shift]
    for (let slot = start; slot < end; slot++) link(slot, slot + 1 < end ? slot + 1 : NO_SLOT)
    this.#firstFree[chunk] = start
    this.#used[chunk] = 0
    this.#open.push(chunk)
    this.#chunkCount++
  }

  /** Takes the slot `next`. @param nextFree the link that the slot holds */
  take(nextFree: number): void {
    const chunk = this.#open[this.#open.length - 1] as number
    this.#firstFree[chunk] = nextFree
    this.#used[chunk] = (this.#used[chunk] as number) + 1
    this.#usedCount++
    if (nextFree === NO_SLOT) this.#open.pop()
  }

  /** Takes a slot back, and returns the link that the table must store in it. */
  give(slot: number): number {
    const chunk = slot >>> this.#shift
    const nextFree = this.#firstFree[chunk] as number
    if (nextFree === NO_SLOT) {
      // The chunk that is being filled stays the last one.
      const filling = this.#open.pop()
      this.#open.push(chunk)
      if (filling !== undefined) this.#open.push(filling)
    }
    this.#firstFree[chunk] = slot
    this.#used[chunk] = (this.#used[chunk] as number) - 1
    this.#usedCount--
    return nextFree
  }

  /**
   * Removes the empty chunks, and returns them so that the table can free their memory. A chunk's worth of free slots
   * remains, so that a table of steady size does not release and allocate the same chunk again and again.
   */
  releaseEmpty(): number[] {
    const spareChunks = this.#chunkCount - Math.ceil(this.#usedCount / 2 ** this.#shift) - 1
    if (spareChunks <= 0) return []
    const empty = this.#open.filter((chunk) => this.#used[chunk] === 0).slice(0, spareChunks)
    for (const chunk of empty) this.#used[chunk] = RELEASED
    this.#open = this.#open.filter((chunk) => this.#used[chunk] !== RELEASED)
    this.#chunkCount -= empty.length
    return empty
  }
}
