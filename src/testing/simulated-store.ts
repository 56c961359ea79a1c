/**
 * The store for a node's consensus state on a simulated disk. It has the same protection against disk failures as the
 * real store (adapters/level/level-store.ts).
 */

import { CheckedStore } from '../kernel/storage/checked-store.ts'
import type { DurableStore } from '../kernel/storage/durable-store.ts'
import type { SimulatedDisk } from './simulated-disk.ts'

/**
 * The timeout of disk operations. It is shorter than on a real node, so that simulations more often cover an operation
 * that times out and then still completes.
 */
const TIMEOUT_MS = 2000

/** Opens the store for the host's current process. A restarted process must open the store again. */
export function simulatedStore(disk: SimulatedDisk): DurableStore {
  return new CheckedStore({
    scheduler: disk.host,
    timeoutMs: TIMEOUT_MS,
    place: 'the data directory',
    open: () => disk.mount(),
  })
}
