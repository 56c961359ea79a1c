/**
 * Remembers the hashes of the keys that S3-FIFO most recently evicted from its small queue, oldest first.
 *
 * The hashes are stored in a ring buffer. Each slot links to the previous slot of its hash bucket, so a look-up walks
 * from newer to older slots. The look-up ends at the first link that does not lead to an older slot, so slots never
 * need to be unlinked. Removing a hash leaves a hole, so the ring has more slots than hashes. A slot costs 10 bytes.
 *
 * The ring is replaced when the region has grown by half or shrunk to a quarter. The hashes are then discarded, because
 * moving them would stall the node.
 */

import type { MemoryAccount } from '../../kernel/memory/memory-account.ts'
import { NO_WORDS, RETRY_ENTRIES, replaceWords } from './charged-words.ts'

const SLOTS_MIN = 64
const SLOTS_MAX = 2 ** 22
const HOLE = 0

export class GhostQueue {
  readonly #memory: MemoryAccount
  /**
   * Holds two words per slot (the hash and the link), followed by the index of each bucket's newest slot. There is one
   * bucket for every two slots.
   */
  #words = NO_WORDS
  #slots = 0
  /** The number of slots requested by the last resize, even if the allocation failed. */
  #wantedSlots = 0
  #fitsToRetry = 0
  /** The slot that is written next. */
  #head = 0
  /** The number of ring-buffer slots from the oldest slot to `#head`, including slots whose hash has been removed. */
  #length = 0
  #count = 0

  constructor(memory: MemoryAccount) {
    this.#memory = memory
  }

  get heldBytes(): number {
    return this.#words.byteLength
  }

  /** Provides room for about `countMax` hashes. */
  fit(countMax: number): void {
    const slots = Math.min(SLOTS_MAX, Math.max(SLOTS_MIN, 2 * countMax))
    const wanted = this.#wantedSlots
    const mustGrow = slots > 1.5 * wanted || (slots === SLOTS_MAX && wanted < slots)
    const mustRetry = this.#fitsToRetry > 0 && --this.#fitsToRetry === 0
    if (mustGrow || mustRetry || 4 * slots < wanted) this.#resize(slots)
  }

  /** Adds a hash, and drops the oldest hashes so that at most `countMax` remain. */
  add(hash: number, countMax: number): void {
    if (this.#slots === 0) return
    while (this.#length === this.#slots || (this.#count > 0 && this.#count >= countMax)) this.#dropOldest()
    const words = this.#words
    const slot = this.#head
    const bucket = this.#bucketOf(hash)
    words[2 * slot] = stored(hash)
    words[2 * slot + 1] = words[bucket] as number
    words[bucket] = slot
    this.#head = slot + 1 === this.#slots ? 0 : slot + 1
    this.#length++
    this.#count++
  }

  /** Removes the hash, and returns whether it was in the queue. */
  take(hash: number): boolean {
    if (this.#count === 0) return false
    const words = this.#words
    const wanted = stored(hash)
    let slot = words[this.#bucketOf(hash)] as number
    for (let newerAge = 0; ; slot = words[2 * slot + 1] as number) {
      const age = slot < this.#head ? this.#head - slot : this.#head - slot + this.#slots
      if (age <= newerAge || age > this.#length) return false
      if (words[2 * slot] === wanted) break
      newerAge = age
    }
    words[2 * slot] = HOLE
    this.#count--
    return true
  }

  close(): void {
    this.#resize(0)
  }

  #resize(slots: number): void {
    this.#wantedSlots = slots
    const words = replaceWords(this.#memory, this.#words, 2.5 * slots)
    this.#fitsToRetry = words === undefined ? RETRY_ENTRIES : 0
    if (words === undefined) return
    this.#words = words
    this.#slots = slots
    this.#head = this.#length = this.#count = 0
  }

  #bucketOf(hash: number): number {
    return 2 * this.#slots + (hash % (this.#slots >>> 1))
  }

  #dropOldest(): void {
    const slot = (this.#head - this.#length + this.#slots) % this.#slots
    if (this.#words[2 * slot] !== HOLE) this.#count--
    this.#length--
  }
}

function stored(hash: number): number {
  return hash === HOLE ? 1 : hash
}
