/** Reports completed disk accesses, so that a slow disk can be distinguished from a disk that hangs. */

import type { SnapshotStore } from '../../snapshot/snapshot-store.ts'

/** Wraps the store so that it calls `onProgress` after each access. */
export function withProgress(store: SnapshotStore, onProgress: () => void): SnapshotStore {
  return {
    get: (key) => store.get(key).finally(onProgress),
    firstKey: (from, to) => store.firstKey(from, to).finally(onProgress),
    async *read(from, to) {
      for await (const entry of store.read(from, to)) {
        onProgress()
        yield entry
      }
    },
    write: (changes, options) => store.write(changes, options).finally(onProgress),
    checkRoom: () => store.checkRoom(),
    clear: (from, to) => store.clear(from, to).finally(onProgress),
    compact: (from, to) => store.compact(from, to).finally(onProgress),
    close: () => store.close(),
  }
}
