/** The marks that the primaries gave the tags of one invalidation. They differ between nodes, so each counts only for its partitions. */

/** A partition has several if the tags were sent in portions. */
export interface MarkRange {
  readonly lowest: number
  readonly highest: number
}

export class GivenMarks {
  readonly #answers: { mark: number; asked: readonly number[]; left: readonly number[] }[] = []
  #byPartition: Map<number, MarkRange> | undefined

  /** Whether every node has said its mark. */
  get areKnown(): boolean {
    return this.#answers.every(({ mark }) => mark > 0)
  }

  /**
   * @param mark 0 if the node does not say
   * @param left the partitions that the node was asked for, but has not covered
   */
  readonly add = (mark: number, asked: readonly number[], left: readonly number[]): void => {
    this.#answers.push({ mark, asked, left })
  }

  /** To be called once all answers are in. Most invalidations overtake no write, so the index is built only here. */
  of(partition: number): MarkRange | undefined {
    this.#byPartition ??= this.#index()
    return this.#byPartition.get(partition)
  }

  #index(): Map<number, MarkRange> {
    const ranges = new Map<number, MarkRange>()
    for (const { mark, asked, left } of this.#answers) {
      const uncovered = new Set(left)
      for (const partition of asked) {
        if (uncovered.has(partition)) continue
        const { lowest = mark, highest = mark } = ranges.get(partition) ?? {}
        ranges.set(partition, { lowest: Math.min(lowest, mark), highest: Math.max(highest, mark) })
      }
    }
    return ranges
  }
}
