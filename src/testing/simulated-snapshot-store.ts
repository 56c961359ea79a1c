/**
 * A snapshot store on a simulated disk. Do not share this disk with the node's data directory, because nodes keep
 * snapshots in a separate database.
 */

import { CacheError, toCacheError } from '../kernel/errors.ts'
import { Reopenable } from '../kernel/storage/reopenable.ts'
import type { SnapshotStore } from '../snapshot/snapshot-store.ts'
import type { SimulatedDisk } from './simulated-disk.ts'

/** Keys removed per batch when clearing. */
const CLEARED_PER_BATCH = 64
const TIMEOUT_MS = 30_000

/** Opens the store for the host's current process. A restarted process must open the store again. */
export function simulatedSnapshotStore(disk: SimulatedDisk): SnapshotStore {
  const database = new Reopenable({
    scheduler: disk.host,
    timeoutMs: TIMEOUT_MS,
    place: 'the snapshot directory',
    code: 'STORAGE_FAILED',
    open: () => disk.mount(),
  })
  const get = (key: string): Promise<Uint8Array | undefined> =>
    database.read('reading', (store) => store.get(key))
  const keys = (from: string, to: string): string[] => disk.keys().filter((key) => key >= from && key < to)
  const write: SnapshotStore['write'] = (changes, options) =>
    database
      .change('writing', (store) => store.write(changes, options))
      .catch((cause: unknown) => {
        throw new CacheError('STORAGE_FAILED', toCacheError(cause).message, { cause })
      })
  return {
    get,
    write,
    firstKey: async (from, to) => {
      // The result of this read is unused. It makes `firstKey` take time, as on a real disk.
      await get(from)
      return keys(from, to)[0]
    },
    async *read(from, to) {
      for (const key of keys(from, to)) {
        const value = await get(key)
        if (value !== undefined) yield [key, value] as const
      }
    },
    checkRoom: async () => {},
    clear: async (from, to) => {
      const cleared = keys(from, to).map((key) => ({ key, value: undefined }))
      for (let at = 0; at < cleared.length; at += CLEARED_PER_BATCH)
        await write(cleared.slice(at, at + CLEARED_PER_BATCH), { sync: false })
    },
    compact: async () => {},
    close: () => database.close(),
  }
}
