/**
 * The latest reads of pages in this process, for writes that Next.js makes through another handler than their read. It does so
 * when it replaces a shell in the background.
 *
 * Both handlers are constructed before the read. So the first read of the key since the writer's construction is that read or
 * an earlier one, and its start record is older than the render.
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

  /** Undefined if there is none, or if it may have been forgotten. */
  firstStart(key: string, from: number): Start | undefined {
    for (let at = from; ; at++) {
      const read = this.#reads.get(String(at))
      if (read === undefined || read.key === key) return read?.start
    }
  }
}
