/** Real nodes on real sockets, in this process. */

import { type Log, silentLog } from '../../../src/kernel/log.ts'
import { CacheNode } from '../../../src/node/cache-node.ts'
import { PATIENT_REPLICATION, WAIT_MS_MAX } from '../runner/patience.ts'

export interface NodeCluster extends AsyncDisposable {
  readonly nodes: readonly CacheNode[]
  readonly addresses: readonly string[]
  close(): Promise<void>
}

/**
 * Starts `count` nodes on consecutive ports. A cluster of several nodes uses `PATIENT_REPLICATION`, unless `more` sets
 * `replication.network`. A single node keeps the default.
 * @param more configuration options other than the name and the nodes
 */
export async function startNodeCluster(
  firstPort: number,
  count: number,
  more: object = {},
  log: Log = silentLog,
): Promise<NodeCluster> {
  const addresses = Array.from({ length: count }, (_, index) => `127.0.0.1:${firstPort + index}`)
  const { replication = { partitions: 64, backlog: '16mb' } }: { replication?: object } = more
  const config = {
    nodes: addresses.map((address, index) => ({
      id: `node${index + 1}`,
      address,
      zone: `zone${index + 1}`,
      dataDir: 'none',
    })),
    // Set a high limit so that no node evicts. Each node measures the memory of the whole process, including the test
    // runner and the other nodes.
    memory: { limit: '1gb' },
    ...more,
    replication: { ...(count > 1 ? PATIENT_REPLICATION : {}), ...replication },
  }
  const nodes = await Promise.all(config.nodes.map(({ id }) => CacheNode.start({ config, nodeId: id, log })))
  const close = async (): Promise<void> => {
    await Promise.all(nodes.map((node) => node.close(1000)))
  }
  try {
    await Promise.all(nodes.map((node) => node.whenServing(WAIT_MS_MAX)))
  } catch (error) {
    await close()
    throw error
  }
  return { nodes, addresses, close, [Symbol.asyncDispose]: close }
}
