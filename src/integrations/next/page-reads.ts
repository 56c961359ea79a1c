/**
 * Records the latest page reads in this process. Each read obtains a start record, a marker entry that detects later
 * invalidations (results.ts), and the write of the rendered page needs that record. When Next.js replaces a shell in
 * the background, it reads and writes through different handler instances, so the writer looks up the record here.
 *
 * The writer uses the first read of the key since its own construction. Both handlers are constructed before the
 * matching read, so the writer finds either that read or an earlier read. In both cases, the start record is older than
 * the render.
 */

import { Recent } from './recent.ts'
import type { Start } from './results.ts'

export class PageReads {
  readonly #reads = new Recent<{ readonly key: string; readonly start: Start | undefined }>()
  /** The number of the next read. */
  end = 0

  add(key: string, start: Start | undefined): void {
    this.#reads.set(String(this.end++), { key, start })
  }

  /**
   * Finds the first read of `key`, searching from read number `from`, and returns the `start` that was recorded for it.
   * Returns undefined if there is no such read, or if the read may have been forgotten.
   */
  firstStart(key: string, from: number): Start | undefined {
    for (let at = from; ; at++) {
      const read = this.#reads.get(String(at))
      if (read === undefined || read.key === key) return read?.start
    }
  }
}
