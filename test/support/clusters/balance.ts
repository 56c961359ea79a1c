import { until } from '../runner/patience.ts'
import { ObservedNode } from './observed-node.ts'

/**
 * Waits until all nodes agree that each node has its share of primaries and copies. The `clusterSafe` check can pass
 * before that, because a node that stalls for a second at startup is not made primary for the next five seconds (R69).
 */
export async function untilBalanced(addresses: readonly string[]): Promise<void> {
  // Call each node once first, so that it loads its admin service before the wait begins. On a busy machine, this
  // loading can stall a node until other nodes take over its partitions, which would undo the balance.
  for (const address of addresses) await seesBalance(address)
  await until(async () => (await Promise.all(addresses.map(seesBalance))).every(Boolean), 200)
}

async function seesBalance(address: string): Promise<boolean> {
  using node = new ObservedNode(address)
  const { safe } = await node.admin.clusterSafe({})
  return safe && (await node.admin.status({})).progress.state === 'idle'
}
