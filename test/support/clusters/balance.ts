import { until } from '../runner/patience.ts'
import { ObservedNode } from './observed-node.ts'

/**
 * Waits until all nodes agree that each node has its share of primaries and copies. The `clusterSafe` check alone is
 * not enough. A node can stall for a second at startup, and is then not made primary for the next five seconds (R69).
 */
export async function untilBalanced(addresses: readonly string[]): Promise<void> {
  // Call each node once before waiting, to make it load its admin service now rather than later. On a busy machine, the
  // loading can stall a node for so long that other nodes take over its partitions.
  for (const address of addresses) await seesBalance(address)
  await until(async () => (await Promise.all(addresses.map(seesBalance))).every(Boolean), 200)
}

async function seesBalance(address: string): Promise<boolean> {
  using node = new ObservedNode(address)
  const { safe } = await node.admin.clusterSafe({})
  return safe && (await node.admin.status({})).progress.state === 'idle'
}
