/**
 * Records the latest page reads in this process, so that a write can find the start record (see results.ts) of a read
 * made through a different handler instance. Next.js uses two instances when it replaces a shell in the background.
 *
 * Both handlers are constructed before the read. The first read of the key since the writing handler was constructed is
 * therefore the matching read or an earlier read, and in both cases its start record is older than the render.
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
   * Returns the start record of the first read of `key` whose number is at least `from`. Returns undefined if there is
   * no such read, or if it may have been forgotten.
   */
  firstStart(key: string, from: number): Start | undefined {
    for (let at = from; ; at++) {
      const read = this.#reads.get(String(at))
      if (read === undefined || read.key === key) return read?.start
    }
  }
}
