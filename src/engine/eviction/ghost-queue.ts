/**
 * The hashes of the keys that S3-FIFO evicted last from its small queue, oldest first.
 *
 * They are in a ring. Each slot links to the previous slot of its bucket, so a look-up walks from newer to older slots.
 * It ends at the first link that does not lead further back, which is why nothing is ever unlinked. A hash that is taken
 * leaves a hole, so the ring has more slots than hashes. A slot costs 10 bytes.
 *
 * The ring is replaced when the region has grown by half or shrunk to a quarter. Its hashes are forgotten then, since
 * moving them would stall the node.
 */

import type { MemoryAccount } from '../../kernel/memory-account.ts'
import { NO_WORDS, RETRY_ENTRIES, replaceWords } from './charged-words.ts'

const SLOTS_MIN = 64
const SLOTS_MAX = 2 ** 22
const HOLE = 0

export class GhostQueue {
  readonly #memory: MemoryAccount
  /** Two words for each slot, its hash and its link. Then the newest slot of each bucket, one for two slots. */
  #words = NO_WORDS
  #slots = 0
  /** The slots that were last asked for. There may have been no memory for them. */
  #wantedSlots = 0
  #fitsToRetry = 0
  /** The slot that is written next. */
  #head = 0
  /** Slots from the oldest one to the head, holes included. */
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

  /** Adds a hash, and forgets the oldest ones beyond `countMax`. */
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

  /** Removes the hash. @returns whether it was there */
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
