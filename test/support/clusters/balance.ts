import { until } from '../runner/patience.ts'
import { ObservedNode } from './observed-node.ts'

/**
 * Waits until all nodes agree that each node has its share of primaries and copies. Waiting for a safe cluster is not
 * enough: a node that stalled for a second, which can happen at startup, is not made primary for the next five seconds
 * (R69).
 */
export async function untilBalanced(addresses: readonly string[]): Promise<void> {
  // Ask each node once first. A node loads its admin service at the first call or soon after its start, and on a busy
  // machine that can stall it long enough to lose its primaries.
  for (const address of addresses) await seesBalance(address)
  await until(async () => (await Promise.all(addresses.map(seesBalance))).every(Boolean), 200)
}

async function seesBalance(address: string): Promise<boolean> {
  using node = new ObservedNode(address)
  const { safe } = await node.admin.clusterSafe({})
  return safe && (await node.admin.status({})).progress.state === 'idle'
}
