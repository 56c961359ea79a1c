/**
 * When a node invalidates tags, it gives them an invalidation stamp (a Lamport timestamp), and older entries with those
 * tags count as absent. Each node chooses its own stamp for the partitions that it has processed ("covered"). This
 * class collects the stamps of one invalidation, so that a delayed earlier write can be stored as older than the
 * invalidation.
 */

/** The range of a partition's stamps. There are several stamps if the tags were sent in several requests. */
export interface StampRange {
  readonly lowest: number
  readonly highest: number
}

export class InvalidationStamps {
  readonly #answers: {
    invalidationStamp: number
    requestedPartitions: readonly number[]
    uncoveredPartitions: readonly number[]
  }[] = []
  #byPartition: Map<number, StampRange> | undefined

  /** Whether every node has reported its stamp. An INVALIDATE, which is sent to each partition, has none. */
  get areKnown(): boolean {
    return this.#answers.every(({ invalidationStamp }) => invalidationStamp > 0)
  }

  /**
   * @param invalidationStamp 0 if the node did not report a stamp
   * @param uncoveredPartitions the partitions that the node was asked for, but has not covered
   */
  readonly add = (
    invalidationStamp: number,
    requestedPartitions: readonly number[],
    uncoveredPartitions: readonly number[],
  ): void => {
    this.#answers.push({ invalidationStamp, requestedPartitions, uncoveredPartitions })
  }

  /**
   * Returns the stamps of a partition. Call it only after all nodes have answered. Most invalidations never need the
   * stamps, so the index is built only here.
   */
  of(partition: number): StampRange | undefined {
    this.#byPartition ??= this.#buildIndex()
    return this.#byPartition.get(partition)
  }

  #buildIndex(): Map<number, StampRange> {
    const ranges = new Map<number, StampRange>()
    for (const { invalidationStamp, requestedPartitions, uncoveredPartitions } of this.#answers) {
      const uncovered = new Set(uncoveredPartitions)
      for (const partition of requestedPartitions) {
        if (uncovered.has(partition)) continue
        const { lowest = invalidationStamp, highest = invalidationStamp } = ranges.get(partition) ?? {}
        ranges.set(partition, {
          lowest: Math.min(lowest, invalidationStamp),
          highest: Math.max(highest, invalidationStamp),
        })
      }
    }
    return ranges
  }
}
