/**
 * Holds the positions of a watch whose changes wait in the outbox of a Watch stream. On a busy cluster, most partitions
 * advance between two watched changes, so the positions of each moment would take far more memory than the changes.
 *
 * The cursor of a change is therefore built when it is sent: from the present positions, with each partition rewound to
 * just before its first later change. It skips only log records in which this watch had nothing to report.
 */

import type { CursorPosition } from '../../client/watches/cursor.ts'
import { cursorOf, PositionHistory, type PositionSnapshot } from '../../client/watches/position-history.ts'
import type { LogPosition } from '../../wire/watching.ts'

/** A change or gap, with the position that its partition had before it. */
class Mark implements PositionSnapshot, CursorPosition {
  readonly partition: number
  readonly epoch: number
  readonly next: number
  /** The links only point forward, so a mark is garbage once the cursor of a later one has been built. */
  later: Mark | undefined
  readonly #history: RewindingHistory

  constructor(history: RewindingHistory, { partition, epoch, next }: CursorPosition) {
    this.#history = history
    this.partition = partition
    this.epoch = epoch
    this.next = next
  }

  get cursor(): string {
    return this.#history.cursorAfter(this)
  }
}

export class RewindingHistory extends PositionHistory {
  /** No mark precedes the first one, so its own position is never read. */
  #newest = new Mark(this, { partition: 0, epoch: 0, next: 0 })
  /** The mark whose cursor was built last. It keeps all later marks alive, so the user must read the cursors. */
  #built = this.#newest
  /** For each partition, its first mark after `#built`. */
  readonly #firstMarks = new Array<Mark | undefined>(this.logs.partitionCount)

  override stepOverChange(position: LogPosition): void {
    const mark = new Mark(this, this.positionOf(position.partition))
    this.#newest.later = mark
    this.#newest = mark
    this.#firstMarks[mark.partition - this.logs.firstPartition] ??= mark
    this.step(position)
  }

  override snapshot(): PositionSnapshot {
    return this.#newest
  }

  /** Marks may be passed in any order. In the order of their changes, the average time does not grow with the queue. */
  cursorAfter(mark: Mark): string {
    const firstMarks = this.#firstMarks
    const { firstPartition } = this.logs
    if (mark === this.#built.later) {
      let first = mark.later
      while (first !== undefined && first.partition !== mark.partition) first = first.later
      firstMarks[mark.partition - firstPartition] = first
    } else if (mark !== this.#built) {
      firstMarks.fill(undefined)
      for (let one = mark.later; one !== undefined; one = one.later)
        firstMarks[one.partition - firstPartition] ??= one
    }
    this.#built = mark
    return cursorOf(this.logs, (at) => firstMarks[at - firstPartition] ?? this.positionOf(at))
  }
}
