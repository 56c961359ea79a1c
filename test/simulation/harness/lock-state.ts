/** The state of a lock as seen by the primary of its key. */

import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import type { TestCluster } from '../../../src/testing/test-cluster.ts'
import { readListedLock } from '../../../src/wire/locks.ts'
import { partitionOfKey } from './partition-history.ts'

export interface LockState {
  /** The id of the node that is primary of the key now. */
  readonly primary: string | undefined
  /** The number of clients that wait for the lock on that primary. */
  readonly waiting: number
}

/** Returns the state of the lock `key` in the first region. */
export function lockState(cluster: TestCluster, key: string): LockState {
  for (const { nodeId, core } of cluster.nodes) {
    const { replicator, features } = core?.dataPlane ?? {}
    const partitions = replicator?.topology?.groups[0]?.partitionCount
    if (replicator === undefined || partitions === undefined) continue
    const replica = replicator.replica(partitionOfKey(key, partitions))
    if (replica?.role !== 'primary') continue
    const w = new ByteWriter(256)
    features?.locks.list(replica, 0, 0, w, () => true)
    const r = new ByteReader(w.toBytes())
    const count = r.varint()
    r.varint()
    const locks = Array.from({ length: count }, () => readListedLock(r))
    return { primary: nodeId, waiting: locks.find((lock) => lock.key === key)?.waiting ?? 0 }
  }
  return { primary: undefined, waiting: 0 }
}
