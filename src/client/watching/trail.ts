/**
 * Records the log positions that a watch has passed. The cursor of each change needs the positions of all partitions.
 * To avoid a copy per change, a waypoint refers to a shared base map and a prefix of the shared list of later steps.
 */

import type { LogPosition } from '../../wire/watching.ts'
import type { CursorScope } from './cursor.ts'

/** After this many steps, the list is folded into a new base map, which bounds its memory. */
const STEPS_MAX = 1024

export interface Waypoint {
  readonly scope: CursorScope
  /** Returns the position of each partition at the time when the waypoint was created. */
  positions(): Map<number, LogPosition>
}

export class Trail {
  readonly #scope: CursorScope
  #base = new Map<number, LogPosition>()
  #steps: LogPosition[] = []

  constructor(scope: CursorScope) {
    this.#scope = scope
  }

  step(position: LogPosition): void {
    if (this.#steps.length >= STEPS_MAX) {
      this.#base = this.here().positions()
      this.#steps = []
    }
    this.#steps.push(position)
  }

  here(): Waypoint {
    const base = this.#base
    const steps = this.#steps
    const count = steps.length
    return {
      scope: this.#scope,
      positions: () => {
        const positions = new Map(base)
        for (let i = 0; i < count; i++) {
          const step = steps[i] as LogPosition
          positions.set(step.partition, step)
        }
        return positions
      },
    }
  }
}
