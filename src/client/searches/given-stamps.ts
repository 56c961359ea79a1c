/**
 * The invalidation stamps (Lamport timestamps) that the primaries gave the tags of one invalidation. Each node chooses
 * its own stamp, which applies only to the partitions that the node covered.
 */

/** The range of a partition's stamps. There are several stamps if the tags were sent in several requests. */
export interface StampRange {
  readonly lowest: number
  readonly highest: number
}

export class GivenStamps {
  readonly #answers: { invalidationStamp: number; asked: readonly number[]; left: readonly number[] }[] = []
  #byPartition: Map<number, StampRange> | undefined

  /** Whether every node has reported its stamp. Nodes of earlier releases do not report it. */
  get areKnown(): boolean {
    return this.#answers.every(({ invalidationStamp }) => invalidationStamp > 0)
  }

  /**
   * @param invalidationStamp 0 if the node did not report a stamp
   * @param left the partitions that the node was asked for, but has not covered
   */
  readonly add = (invalidationStamp: number, asked: readonly number[], left: readonly number[]): void => {
    this.#answers.push({ invalidationStamp, asked, left })
  }

  /**
   * Returns the stamps of a partition. Call it only after all nodes have answered. Most invalidations never need the
   * stamps, so the index is built only here.
   */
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
