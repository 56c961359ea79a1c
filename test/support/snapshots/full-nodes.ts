/** Simulated nodes with little memory, which a test fills until they evict. */

import { SeededRandom } from '../../../src/kernel/random.ts'
import { AdminService } from '../../../src/node/admin/admin-service.ts'
import type { TestCluster, TestClusterOptions } from '../../../src/testing/test-cluster.ts'

const MIB = 2 ** 20
const PAGE_BYTES = 16_000
/** The number of values that `fill` writes per node. This is more than fits in a node's memory. */
const PAGES_PER_NODE = 700
const BATCH = 10

/**
 * Options for nodes with 16 MiB of memory. The default region has its own memory budget, so `fill` evicts none of its
 * entries.
 */
export const SMALL_NODE: TestClusterOptions = {
  regions: [{ name: 'default', size: '1mb' }, { name: 'pages' }],
  node: { memoryLimitBytes: 16 * MIB, backlogBytes: MIB },
  network: { slowShare: 0, bufferBytes: 4e6, receiveBytes: 4e6 },
}

/** Writes more data to the region `pages` than the nodes can hold. */
export async function fill(cluster: TestCluster): Promise<void> {
  const cache = await cluster.connect({ timeout: 30_000, compression: false }, 'pages')
  const random = new SeededRandom(1)
  const page = new Uint8Array(Uint32Array.from({ length: PAGE_BYTES / 4 }, () => random.uint32()).buffer)
  const copies = cluster.nodes[0]?.core?.options.replicationFactor ?? 1
  for (let i = 0; i < (PAGES_PER_NODE * cluster.nodes.length) / copies; i += BATCH) {
    const batch = Array.from({ length: BATCH }, (_, j) => [`page:${i + j}`, page] as const)
    await cluster.run(cache.region('pages').mset(batch))
  }
}

/** Returns the admin API of the first running node. */
export function adminOf({ nodes, time }: TestCluster): AdminService {
  const core = nodes.find((node) => node.core !== undefined)?.core
  if (core === undefined) throw new Error('no node runs')
  return new AdminService({ control: core.admin, nodeId: core.options.nodeId, clock: time, scheduler: time })
}
