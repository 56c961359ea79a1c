/** Reports completed disk accesses, so that a slow disk can be distinguished from a disk that hangs. */

import type { SnapshotStore } from '../../snapshot/snapshot-store.ts'

/** Wraps the store so that it calls `advanced` after each access. */
export function withProgress(store: SnapshotStore, advanced: () => void): SnapshotStore {
  return {
    get: (key) => store.get(key).finally(advanced),
    firstKey: (from, to) => store.firstKey(from, to).finally(advanced),
    async *read(from, to) {
      for await (const entry of store.read(from, to)) {
        advanced()
        yield entry
      }
    },
    write: (changes, options) => store.write(changes, options).finally(advanced),
    checkRoom: () => store.checkRoom(),
    clear: (from, to) => store.clear(from, to).finally(advanced),
    compact: (from, to) => store.compact(from, to).finally(advanced),
    close: () => store.close(),
  }
}
