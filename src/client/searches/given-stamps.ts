/** The marks that the primaries gave the tags of one invalidation. They differ between nodes, so each counts only for its partitions. */

/** A partition has several if the tags were sent in portions. */
export interface StampRange {
  readonly lowest: number
  readonly highest: number
}

export class GivenStamps {
  readonly #answers: { invalidationStamp: number; asked: readonly number[]; left: readonly number[] }[] = []
  #byPartition: Map<number, StampRange> | undefined

  /** Whether every node has said its mark. */
  get areKnown(): boolean {
    return this.#answers.every(({ invalidationStamp }) => invalidationStamp > 0)
  }

  /**
   * @param invalidationStamp 0 if the node does not say
   * @param left the partitions that the node was asked for, but has not covered
   */
  readonly add = (invalidationStamp: number, asked: readonly number[], left: readonly number[]): void => {
    this.#answers.push({ invalidationStamp, asked, left })
  }

  /** To be called once all answers are in. Most invalidations overtake no write, so the index is built only here. */
  of(partition: number): StampRange | undefined {
    this.#byPartition ??= this.#index()
    return this.#byPartition.get(partition)
  }

  #index(): Map<number, StampRange> {
    const ranges = new Map<number, StampRange>()
    for (const { invalidationStamp, asked, left } of this.#answers) {
      const uncovered = new Set(left)
      for (const partition of asked) {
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
