/**
 * Records the latest page reads in this process, so that a page write can find the read that preceded it.
 *
 * A write needs the read's start record, a marker entry that detects later invalidations (results.ts). Usually one
 * handler instance does both the read and the write. When Next.js replaces a partially prerendered page in the
 * background, however, it uses two instances.
 *
 * The writing instance then looks up the first read of the key since that instance was constructed. Next.js constructs
 * both instances before the read, so the lookup finds either the right read or an earlier read. Both are safe, because
 * their start records are older than the render.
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
