/** What is pending in one region of a client. All handles of the region share it, whatever their format or prefix. */

import type { Claim } from './claim.ts'
import { Line } from './line.ts'
import { RegionWrites } from './region-writes.ts'

export class RegionOrder {
  readonly name: string
  readonly writes: RegionWrites = new RegionWrites()
  readonly claims: Claim[] = []
  /** The ends of the requests that loads have left behind. */
  readonly stores: Set<Promise<unknown>> = new Set()
  readonly #lines = new Map<string, Line>()

  constructor(name: string) {
    this.name = name
  }

  /** @param key with its prefix */
  lineOf(key: string): Line {
    let line = this.#lines.get(key)
    if (line === undefined) {
      line = new Line(this, key)
      this.#lines.set(key, line)
    }
    return line
  }

  /** Forgets the line if nothing is pending for its key. */
  drop(line: Line): void {
    if (line.isIdle) this.#lines.delete(line.key)
  }
}
