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
  /** The links only point forward, so a mark is garbage once it and all earlier ones have been sent. */
  later: Mark | undefined
  readonly #history: PositionHistory

  constructor(history: PositionHistory, { partition, epoch, next }: CursorPosition) {
    this.#history = history
    this.partition = partition
    this.epoch = epoch
    this.next = next
  }

  get cursor(): string {
    const { logs } = this.#history
    const { firstPartition, partitionCount } = logs
    const rewound = new Array<Mark | undefined>(partitionCount)
    let left = partitionCount
    for (let mark = this.later; mark !== undefined && left > 0; mark = mark.later) {
      const index = mark.partition - firstPartition
      if (rewound[index] !== undefined) continue
      rewound[index] = mark
      left--
    }
    return cursorOf(logs, (at) => rewound[at - firstPartition] ?? this.#history.positionOf(at))
  }
}

export class RewindingHistory extends PositionHistory {
  /** No mark precedes the first one, so its own position is never read. */
  #newest = new Mark(this, { partition: 0, epoch: 0, next: 0 })

  override stepOverChange(position: LogPosition): void {
    this.#newest.later = new Mark(this, this.positionOf(position.partition))
    this.#newest = this.#newest.later
    this.step(position)
  }

  override snapshot(): PositionSnapshot {
    return this.#newest
  }
}
