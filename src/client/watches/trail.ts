/**
 * Every change that a watch delivers has a cursor, which holds the log positions of all partitions at that moment.
 * Copying all positions for each change would be costly. So a snapshot refers to a shared base map, and to the first
 * part of a shared, append-only list of position updates.
 */

import type { LogPosition } from '../../wire/watching.ts'
import type { CursorScope } from './cursor.ts'

/** After this many updates, the list is folded into a new base map, which bounds its memory. */
const UPDATES_MAX = 1024

export interface PositionSnapshot {
  readonly scope: CursorScope
  /** Returns the position of each partition at the time of the snapshot. */
  positions(): Map<number, LogPosition>
}

export class PositionHistory {
  readonly #scope: CursorScope
  #base = new Map<number, LogPosition>()
  #updates: LogPosition[] = []

  constructor(scope: CursorScope) {
    this.#scope = scope
  }

  /** Records that the watch has advanced to this position in one partition. */
  step(position: LogPosition): void {
    if (this.#updates.length >= UPDATES_MAX) {
      this.#base = this.snapshot().positions()
      this.#updates = []
    }
    this.#updates.push(position)
  }

  snapshot(): PositionSnapshot {
    const base = this.#base
    const updates = this.#updates
    const count = updates.length
    return {
      scope: this.#scope,
      positions: () => {
        const positions = new Map(base)
        for (let i = 0; i < count; i++) {
          const step = updates[i] as LogPosition
          positions.set(step.partition, step)
        }
        return positions
      },
    }
  }
}
