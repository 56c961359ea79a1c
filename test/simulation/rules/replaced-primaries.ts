/**
 * Scripted fault scenarios in which a client still reaches a primary that the other nodes have replaced. No default read
 * may return a value whose removal the new primary has acknowledged.
 */

import type { Cache } from '../../../src/client/cache.ts'
import { clusterSchedule, type RuleCluster } from './cluster-schedule.ts'
import type { Schedule } from './schedule.ts'

const KEYS = Array.from({ length: 12 }, (_, i) => `session:${i}`)
const OTHERS = ['node-2', 'node-3', 'writer']

/** Drops all packets between the first node and the others. */
function drop({ network }: RuleCluster): void {
  for (const other of OTHERS) {
    network.cut('node-1', other)
    network.cut(other, 'node-1')
  }
}

/** Breaks the connections of the first node and refuses new ones, which the other nodes take for a crash. */
function reject(cluster: RuleCluster): void {
  const { network } = cluster
  network.unlisten(cluster.node(0).address)
  network.resolve = (from, address) => (from === 'node-1' ? undefined : address)
  for (const other of OTHERS) network.reset('node-1', other)
}

/** Stops the first node's machine with its monotonic clock, and resumes it once the others have replaced it. */
function suspend(cluster: RuleCluster): void {
  const { host } = cluster.node(0)
  const pauseMs = 2500
  drop(cluster)
  host.suspend()
  cluster.time.after(pauseMs, () => {
    host.resume()
    host.jumpWallClock(pauseMs)
  })
}

/**
 * Deletes keys at the new primaries, while a client that reaches only the first node keeps reading them.
 * @param separate separates the first node from the other nodes and from the client that deletes
 */
async function readsDeletedKeys(
  cluster: RuleCluster,
  separate: (cluster: RuleCluster) => void,
  finds: (cache: Cache, key: string) => Promise<boolean> = (cache, key) => cache.has(key),
): Promise<string | undefined> {
  const { network, time } = cluster
  const writer = await cluster.connect({ timeout: '20s' }, 'writer')
  const reader = await cluster.connect({}, 'reader')
  await cluster.run(writer.mset(KEYS.map((key) => [key, 'Ada'] as const)))
  await cluster.run(reader.mget(KEYS))
  for (const node of ['node-2', 'node-3']) {
    network.cut('reader', node)
    network.cut(node, 'reader')
  }
  separate(cluster)
  const deletedKeys: string[] = []
  const deletions = KEYS.map((key) => writer.delete(key).then(() => deletedKeys.push(key)))
  let outdatedCount = 0
  for (let step = 0; step < 35; step++) {
    await time.advance(100)
    for (const key of deletedKeys)
      void finds(reader, key).then(
        (isFound) => (outdatedCount += Number(isFound)),
        () => {},
      )
  }
  await cluster.run(Promise.all(deletions))
  return outdatedCount === 0 ? undefined : `${outdatedCount} reads found a key after its deletion`
}

export const REPLACED_PRIMARY_SCHEDULES: readonly Schedule[] = [
  clusterSchedule(
    'a primary that a firewall makes look dead answers no default read',
    ['default-read-under-lease', 'broken-stream-ends-lease'],
    { nodes: 3 },
    (cluster) => readsDeletedKeys(cluster, reject),
  ),
  clusterSchedule(
    'a primary without followers that a firewall makes look dead answers no default read',
    ['default-read-under-lease', 'broken-stream-ends-lease'],
    { nodes: 3, node: { replicationFactor: 1 } },
    (cluster) => readsDeletedKeys(cluster, reject),
  ),
  clusterSchedule(
    'a primary that a firewall makes look dead returns no old value to getOrSet',
    ['broken-stream-ends-lease'],
    { nodes: 3 },
    (cluster) =>
      readsDeletedKeys(cluster, reject, async (cache, key) => (await cache.getOrSet(key, () => '')) !== ''),
  ),
  clusterSchedule(
    'a primary that a firewall makes look dead lists no deleted key',
    ['default-read-under-lease'],
    { nodes: 3, node: { partitionCount: 1 } },
    (cluster) => readsDeletedKeys(cluster, reject, async (cache, key) => (await cache.keys()).includes(key)),
  ),
  clusterSchedule(
    'a primary that was replaced while its machine slept answers no default read',
    ['default-read-under-lease'],
    { nodes: 3 },
    (cluster) => readsDeletedKeys(cluster, suspend),
  ),
]
