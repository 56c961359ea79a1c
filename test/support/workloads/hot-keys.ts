/** Workloads with hot keys on a simulated cluster. Their results are counts, which do not depend on the machine. */

import type { Cache } from '../../../src/client/cache.ts'
import { SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { InspectionAdmin } from '../../../src/node/admin/inspection-admin.ts'
import { mergedHotKeys } from '../../../src/observability/cluster/merged-inspection.ts'
import { OWN_PROCESS } from '../../../src/security/identity.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'

const NETWORK = { latencyMinMs: 0.25, latencyMaxMs: 0.75 }

/** Returns the merged hot keys of all nodes, the hottest first. */
export async function hotKeysOf(
  cluster: TestCluster,
  windowMs: number,
): Promise<ReturnType<typeof mergedHotKeys>> {
  const caller = { identity: OWN_PROCESS, address: '' }
  const admins = cluster.nodes.flatMap(({ core }) => (core === undefined ? [] : new InspectionAdmin(core)))
  const request = { region: '', limit: 0, windowMs }
  return mergedHotKeys(await Promise.all(admins.map((admin) => admin.listHotKeys(request, caller))))
}

/**
 * Reads keys for a minute, following a Zipf distribution with the exponent 0.99.
 * @returns how many of the 20 most popular keys are among the top 20 hot keys that the nodes report
 */
export async function topKeysFound(keys: number, perSecond: number, seed: number): Promise<number> {
  const random = new SeededRandom(seed)
  const sums = new Float64Array(keys)
  let sum = 0
  for (let rank = 0; rank < keys; rank++) {
    sum += (rank + 1) ** -0.99
    sums[rank] = sum
  }
  const nextKey = (): string => {
    const wanted = uniform(random) * sum
    let [low, high] = [0, keys - 1]
    while (low < high) {
      const middle = (low + high) >>> 1
      if ((sums[middle] ?? sum) <= wanted) low = middle + 1
      else high = middle
    }
    return String(low)
  }
  const cluster = await createTestCluster({ seed, network: NETWORK })
  try {
    const cache = await cluster.connect()
    for (let left = 60 * perSecond; left > 0; left -= 1000) {
      const batch = cache.mget(Array.from({ length: 1000 }, nextKey))
      await cluster.run(Promise.all([batch, sleep(cluster.clientHost('app'), 1e6 / perSecond)]))
    }
    const found = await hotKeysOf(cluster, 60_000)
    return found.slice(0, 20).filter(({ key }) => Number(key) < 20).length
  } finally {
    cluster.close()
  }
}

export interface Mitigation {
  readonly seconds: number
  readonly coherent: boolean
  readonly method: 'get' | 'getOrSet'
}

export interface Mitigated {
  readonly reads: number
  /** The fraction of the hot key's reads that did not reach the key's primary, counted from the first read. */
  readonly removed: number
  /** The largest number of acknowledged writes by which any read was out of date. */
  readonly behindMax: number
}

/**
 * Measures how well near caches absorb the reads of a hot key. Four clients with `nearCache: 'hot'` send half of their
 * reads to one key, which changes ten times a second.
 */
export async function mitigate({ seconds, coherent, method }: Mitigation): Promise<Mitigated> {
  const cluster = await createTestCluster({ regions: [{ coherent }], network: NETWORK })
  try {
    const random = new SeededRandom(1)
    const writer = await cluster.connect<number>({}, 'writer')
    const readers: Cache<number>[] = []
    for (let i = 0; i < 4; i++) readers.push(await cluster.connect({ nearCache: 'hot' }, `reader-${i}`))
    await cluster.run(writer.set('hot', 0))
    const endMs = cluster.time.monotonicMs() + seconds * 1000
    const host = cluster.clientHost('writer')
    let [written, reads, behindMax] = [0, 0, 0]
    const write = async (): Promise<void> => {
      while (cluster.time.monotonicMs() < endMs)
        await Promise.all([sleep(host, 100), writer.set('hot', written + 1).then(() => written++)])
    }
    const readOnce = async (cache: Cache<number>): Promise<unknown> => {
      // The cold keys have no entries, so every hit that the nodes count is a read of the hot key.
      if (uniform(random) < 0.5) return cache.get(`cold:${random.uint32()}`)
      const known = written
      reads++
      const value = await (method === 'get' ? cache.get('hot') : cache.getOrSet('hot', () => -1))
      behindMax = Math.max(behindMax, known - (value ?? -1))
      return value
    }
    const read = async (cache: Cache<number>): Promise<void> => {
      while (cluster.time.monotonicMs() < endMs) await Promise.all([sleep(host, 2), readOnce(cache)])
    }
    await cluster.run(Promise.all([write(), ...readers.map(read)]), 2000 * seconds)
    const { hits } = await cluster.run(writer.stats())
    return { reads, removed: 1 - hits / reads, behindMax }
  } finally {
    cluster.close()
  }
}
