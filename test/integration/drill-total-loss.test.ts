/** All nodes lose their disks under the running shop, and the operator restores a backup as the guide says. */

import { expect, it } from 'vitest'
import { Drill } from '../support/drill.ts'

const PORT = 22250

it('the shop outlives the loss of all disks, and has the carts of the backup again', async () => {
  // On a busy machine, no node may be declared dead.
  await using drill = await Drill.start(PORT, { nodes: 3, replication: { partitions: 16, network: 'wan' } })
  const { customers } = drill
  const saved = [...customers.carts]
  await drill.succeed('ringcache backup create before-upgrade --to ./backups --timeout 30s')
  const backedUp = customers.carts.length
  await customers.served(20)
  // Those that were under way at the end of the backup may be in it.
  const unsaved = customers.carts.slice(backedUp + 10, backedUp + 20)

  await Promise.all(['node1', 'node2', 'node3'].map((nodeId) => drill.loseDisk(nodeId)))
  await drill.follow('backups: After a total loss 1')

  await customers.served()
  expect(await customers.lost(saved)).toEqual([])
  expect(await customers.lost(unsaved)).toHaveLength(10)
  // A checkout fails if the database has seen a higher fencing token for its product.
  await customers.served(100)
  expect(drill.log('shop')).not.toContain('another process has the lock')
})
