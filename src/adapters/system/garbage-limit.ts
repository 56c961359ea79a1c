/**
 * Keeps the garbage of a node within a budget, because the kernel counts garbage and V8 knows nothing of `memory.limit`.
 * V8 alone lets 64 MiB of dead buffers accumulate, and malloc keeps most of that memory afterwards.
 *
 * 1. New buffers start a collection of the young generation, which takes about a millisecond.
 * 2. Growth of the old generation and its buffers starts V8's incremental marking, during which the node serves.
 * 3. Only a process that is about to exceed its limit stops for a whole collection.
 */

import { getHeapSpaceStatistics, getHeapStatistics } from 'node:v8'
import { youngGenerationBytes } from '../../kernel/process-memory.ts'
import { mappedBytes } from './native-memory.ts'
import { collect, letYoungGenerationGrow } from './v8-tuning.ts'

const MIB = 1024 * 1024
const YOUNG_BUFFER_BYTES_MAX = 3 * MIB
/** The budget of step 2 is the largest of these bytes, this share of the limit, and this share of the live heap. */
const OLD_GARBAGE_BYTES = 10 * MIB
const OLD_GARBAGE_SHARE_OF_LIMIT = 1 / 80
const OLD_GARBAGE_SHARE_OF_HEAP = 1 / 4
/** Step 3 needs this much growth since the last collection, or this much time. Both double while it does not help. */
const URGENT_GARBAGE_BYTES = 8 * MIB
const URGENT_REPEAT_MS = 5000
const URGENT_BACKOFF_MAX = 1024

export class GarbageLimit {
  readonly #limitBytes: number
  /** The least memory of buffers since the last young collection that this class started. */
  #leastBufferBytes = 0
  /** An estimate of the live memory of the old generation and of buffers. It follows their size down at once. */
  #leastOldBytes = Number.POSITIVE_INFINITY
  /** How far the last sample was above that estimate, and how far the one that started the present marking was. */
  #growthBytes = 0
  #markedGrowthBytes = 0
  #fullCollectionMs = Number.NEGATIVE_INFINITY
  #urgentBackoff = 1

  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes
  }

  onFullCollection(): void {
    // The estimate rises only halfway, because much of what survives a collection during a burst dies soon after.
    this.#leastOldBytes += this.#growthBytes / 2
    this.#growthBytes = 0
    this.#markedGrowthBytes = 0
    this.#fullCollectionMs = performance.now()
  }

  /** Starts the collection that is due, if any. */
  enforce(isNearLimit: boolean): void {
    const heap = getHeapStatistics()
    const bufferBytes = heap.external_memory - mappedBytes()
    const young = getHeapSpaceStatistics().find((space) => space.space_name === 'new_space')
    // The young generation consists of two semi-spaces, and grows by doubling.
    const semiSpaceBytes = (young?.space_used_size ?? 0) + (young?.space_available_size ?? 0)
    letYoungGenerationGrow(3 * semiSpaceBytes < youngGenerationBytes(this.#limitBytes))
    const oldHeapBytes = heap.used_heap_size - (young?.space_used_size ?? 0)
    this.#leastOldBytes = Math.min(this.#leastOldBytes, oldHeapBytes + bufferBytes)
    this.#leastBufferBytes = Math.min(this.#leastBufferBytes, bufferBytes)
    const growthBytes = oldHeapBytes + bufferBytes - this.#leastOldBytes
    this.#growthBytes = growthBytes
    if (!isNearLimit) this.#urgentBackoff = 1
    const mayGain =
      growthBytes > this.#urgentBackoff * URGENT_GARBAGE_BYTES ||
      performance.now() - this.#fullCollectionMs > this.#urgentBackoff * URGENT_REPEAT_MS
    if (isNearLimit && mayGain) {
      collect('full')
      this.#urgentBackoff = Math.min(URGENT_BACKOFF_MAX, 2 * this.#urgentBackoff)
      this.onFullCollection()
    } else if (
      growthBytes >
      Math.max(this.#oldGarbageBytesMax(oldHeapBytes), this.#markedGrowthBytes + YOUNG_BUFFER_BYTES_MAX)
    ) {
      collect('incremental')
      this.#markedGrowthBytes = growthBytes
    } else if (bufferBytes - this.#leastBufferBytes > YOUNG_BUFFER_BYTES_MAX) collect('young')
    else return
    this.#leastBufferBytes = bufferBytes
  }

  #oldGarbageBytesMax(oldHeapBytes: number): number {
    const shareOfLimit = this.#limitBytes * OLD_GARBAGE_SHARE_OF_LIMIT
    return Math.max(OLD_GARBAGE_BYTES, shareOfLimit, oldHeapBytes * OLD_GARBAGE_SHARE_OF_HEAP)
  }
}
