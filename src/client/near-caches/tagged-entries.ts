/** Finds the entries of a client's near caches by tag, whatever their region and stream. */

import type { NearEntry } from './near-entry.ts'

export class TaggedEntries {
  readonly #byTag = new Map<string, Set<NearEntry>>()

  add(entry: NearEntry): void {
    for (const tag of entry.tags) {
      const entries = this.#byTag.get(tag)
      if (entries === undefined) this.#byTag.set(tag, new Set([entry]))
      else entries.add(entry)
    }
  }

  remove(entry: NearEntry): void {
    for (const tag of entry.tags) {
      const entries = this.#byTag.get(tag)
      entries?.delete(entry)
      if (entries?.size === 0) this.#byTag.delete(tag)
    }
  }

  find(tag: string, isWanted: (entry: NearEntry) => boolean): NearEntry[] {
    const found: NearEntry[] = []
    for (const entry of this.#byTag.get(tag) ?? []) if (isWanted(entry)) found.push(entry)
    return found
  }
}
