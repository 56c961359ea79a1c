/**
 * Destroys the disks of all nodes while the example shop application is running, and then restores a backup as the
 * guide describes.
 */

import { expect, it } from 'vitest'
import { Drill } from '../../support/processes/drill.ts'

const PORT = 22250

it('the shop survives the loss of all disks, and gets its carts back from the backup', async () => {
  // Use the tolerant `wan` timeouts, so that a busy test machine does not cause live nodes to be declared dead.
  await using drill = await Drill.start(PORT, { nodes: 3, replication: { partitions: 16, network: 'wan' } })
  const { customers } = drill
  const saved = [...customers.carts]
  await drill.succeed('ringcache backup create before-upgrade --to ./backups --timeout 30s')
  const backedUp = customers.carts.length
  await customers.served(20)
  // Select carts that were created too late to be in the backup. Skip the first ten new carts, because their writes may
  // have begun before the backup ended.
  const unsaved = customers.carts.slice(backedUp + 10, backedUp + 20)

  await Promise.all(['node1', 'node2', 'node3'].map((nodeId) => drill.loseDisk(nodeId)))
  await drill.follow('backups: After a total loss 1')

  await customers.served()
  expect(await customers.lost(saved)).toEqual([])
  expect(await customers.lost(unsaved)).toHaveLength(10)
  // Check that fencing tokens still increase after the restore. A checkout fails if the database has seen a higher
  // token for its product.
  await customers.served(100)
  expect(drill.log('shop')).not.toContain('another process has the lock')
})
