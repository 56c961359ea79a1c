/**
 * Keeps a node's uncollected garbage within a budget, because the operating system counts garbage as used memory, and
 * V8 knows nothing of `memory.limit`. By itself, V8 lets 64 MiB of dead buffers accumulate, and malloc keeps most of
 * that memory afterwards.
 *
 * 1. New buffers trigger a collection of the young generation, which takes about a millisecond.
 * 2. Growth of the old generation and its buffers triggers V8's incremental marking, during which the node keeps
 *    serving.
 * 3. The process pauses for a full collection only if it is about to exceed its limit.
 *
 * V8 does not collect the young generation while it marks, so a burst can grow the heap by up to
 * 30 MB in that time. `--no-separate-gc-phases` would prevent that, but a collector in a mode that V8 does not ship is
 * too great a risk for stored data.
 */

import { getHeapSpaceStatistics, getHeapStatistics } from 'node:v8'
import { youngGenerationBytes } from '../../kernel/memory/process-memory.ts'
import { mappedBytes } from './native-memory.ts'
import { collect, letYoungGenerationGrow } from './v8-tuning.ts'

const MIB = 1024 * 1024
const YOUNG_BUFFER_BYTES_MAX = 3 * MIB
/**
 * Incremental marking starts when the old generation has grown by the largest of three amounts: a fixed size, a
 * fraction of the memory limit, and a fraction of the live heap.
 */
const OLD_GARBAGE_BYTES = 10 * MIB
const OLD_GARBAGE_SHARE_OF_LIMIT = 1 / 80
const OLD_GARBAGE_SHARE_OF_HEAP = 1 / 4
/**
 * Near the memory limit, a full garbage collection is forced after every URGENT_GARBAGE_BYTES of growth, or after
 * URGENT_REPEAT_MS without a full collection. Both thresholds double after each forced collection while memory stays
 * near the limit.
 */
const URGENT_GARBAGE_BYTES = 8 * MIB
const URGENT_REPEAT_MS = 5000
const URGENT_BACKOFF_MAX = 1024

export class GarbageLimit {
  readonly #limitBytes: number
  /** The lowest total size of buffers seen since this class last started a young-generation collection. */
  #leastBufferBytes = 0
  /**
   * An estimate of the live memory in V8's old generation and in buffers. Whenever a measurement is lower than the
   * estimate, the measurement replaces it.
   */
  #leastOldBytes = Number.POSITIVE_INFINITY
  /**
   * `#growthBytes` is how far the latest memory sample exceeded the estimated live memory (`#leastOldBytes`).
   * `#markedGrowthBytes` is the same figure at the start of V8's current incremental marking.
   */
  #growthBytes = 0
  #markedGrowthBytes = 0
  #fullCollectionMs = Number.NEGATIVE_INFINITY
  #urgentBackoff = 1

  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes
  }

  onFullCollection(): void {
    // Add only half of the growth to the estimate of live memory, because many objects that survive a collection during
    // a burst of traffic die soon afterwards.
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
    // Let V8's young generation grow only while it is well below its budget, because each growth step doubles both of
    // its semi-spaces.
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
