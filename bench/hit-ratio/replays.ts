/** Replays a trace against an empty region with room for `capacity` entries. A miss stores the key. */

import type { Cache } from '../../src/client/cache.ts'
import { Engine, EntryDraft, NO_ENTRY } from '../../src/engine/engine.ts'
import type { EvictionPolicyName } from '../../src/engine/eviction/policy.ts'
import { MemoryAccount } from '../../src/kernel/memory/memory-account.ts'
import { createTestCluster, type TestNode } from '../../src/testing/test-cluster.ts'

export interface Replay {
  readonly keys: Uint32Array
  readonly capacity: number
  readonly policy: EvictionPolicyName
}

export interface Hits {
  readonly all: number
  readonly lastQuarter: number
}

const REGION = 1
const PARTITIONS = 16
const BATCH_KEYS = 256
const DAY_MS = 86_400_000

export function lastQuarterStart(keys: Uint32Array): number {
  return Math.floor(keys.length * 0.75)
}

/** Replays the trace directly on the storage engine of one node. */
export function replayOnEngine({ keys, capacity, policy }: Replay): Hits {
  const engine = new Engine({ hashKey: { low: 1, high: 2 }, memory: new MemoryAccount(2 ** 31) })
  engine.addRegion(REGION, { policy })
  engine.setBudget(REGION, 0, capacity)
  for (let partition = 0; partition < PARTITIONS; partition++) {
    engine.addPartition(partition)
    engine.setPrimary(partition, true)
  }
  const key = Buffer.alloc(8)
  const draft = new EntryDraft()
  draft.regionId = REGION
  draft.key = draft.value = key
  draft.keyEnd = draft.valueEnd = key.length
  const hits = { all: 0, lastQuarter: 0 }
  const quarterStart = lastQuarterStart(keys)
  for (let i = 0; i < keys.length; i++) {
    const id = keys[i] as number
    key.writeUInt32LE(id, 0)
    const partition = id % PARTITIONS
    const hash = engine.hashKey(REGION, key, 0, key.length)
    const e = engine.find(partition, REGION, hash, key, 0, key.length)
    if (e !== NO_ENTRY) {
      hits.all++
      if (i >= quarterStart) hits.lastQuarter++
      engine.touch(e)
      continue
    }
    draft.partition = partition
    draft.hash = hash
    draft.versionSequence = i + 1
    engine.put(draft)
    while (engine.overBudget(REGION)) engine.remove(engine.victim(REGION))
  }
  return hits
}

/**
 * Replays the trace through a client and three nodes on virtual time. With `killsNode`, one node is killed halfway
 * through the trace.
 */
export async function replayOnCluster({ keys, capacity, policy }: Replay, killsNode: boolean): Promise<Hits> {
  const cluster = await createTestCluster({
    node: { partitionCount: 48 },
    regions: [{ maxEntries: capacity, policy }],
  })
  const hits = { all: 0, lastQuarter: 0 }
  const replay = async (cache: Cache, from: number, to: number): Promise<number> => {
    let found = 0
    for (let start = from; start < to; start += BATCH_KEYS)
      found += await request(cache, keys.subarray(start, Math.min(to, start + BATCH_KEYS)))
    return found
  }
  try {
    const cache = await cluster.connect({ timeout: '30s' })
    const [half, quarterStart] = [keys.length >>> 1, lastQuarterStart(keys)]
    hits.all += await cluster.run(replay(cache, 0, half), DAY_MS)
    if (killsNode) cluster.killNode(cluster.nodes[2] as TestNode)
    hits.all += await cluster.run(replay(cache, half, quarterStart), DAY_MS)
    hits.lastQuarter = await cluster.run(replay(cache, quarterStart, keys.length), DAY_MS)
    hits.all += hits.lastQuarter
    return hits
  } finally {
    cluster.close()
  }
}

/**
 * Requests a batch of keys, and stores the keys that miss. Each read is sent together with a write that applies only if
 * the key is absent. A node executes the calls in order, so the batch gives the same result as sequential requests.
 * @returns the number of hits
 */
async function request(cache: Cache, ids: Uint32Array): Promise<number> {
  const reads: Promise<unknown>[] = []
  const writes: Promise<unknown>[] = []
  for (const id of ids) {
    const key = String(id).padStart(8, '0')
    reads.push(cache.get(key))
    writes.push(cache.set(key, 1, { when: 'absent' }))
  }
  const [values] = await Promise.all([Promise.all(reads), Promise.all(writes)])
  return values.filter((value) => value !== undefined).length
}
