/**
 * Follows the guide's steps for growing from one node to three nodes with three copies, while the example shop
 * application is running.
 */

import { expect, it } from 'vitest'
import { Drill } from '../../support/processes/drill.ts'

/** Uses the tolerant `wan` timeouts, so that a busy test machine does not cause live nodes to be declared dead. */
const replication = { partitions: 16, network: 'wan' }
const ADVICE = 'ringcache group alter default --factor 3'

it('a cluster that grew from one node to three survives the death of the original node without losing a write', async () => {
  await using drill = await Drill.start(22_600, { nodes: 1, replication })

  drill.configure({ nodes: 3, replication })
  await drill.follow('placement: Changing the replication factor 1')
  await expect
    .poll(async () => (await drill.run('ringcache status')).stdout)
    .toMatch(/node2.*node3|node3.*node2/s)
  await expect
    .poll(() => drill.run('ringcache cluster check'))
    .toMatchObject({
      code: 4,
      stdout: expect.stringContaining(ADVICE),
    })
  await expect.poll(() => drill.log('node2')).toContain(ADVICE)

  await drill.follow('placement: Changing the replication factor 2')
  // `cluster check` must no longer advise a higher replication factor, even though it queries node1, which was started
  // with a single-node configuration.
  expect((await drill.run('ringcache cluster check')).stdout).not.toContain('group alter')

  await drill.kill('node1')
  await drill.customers.served()
  expect(await drill.customers.lost()).toEqual([])
  await expect
    .poll(async () => (await drill.run('ringcache status')).stdout)
    .toMatch(/partitions +all served; 0 of \d+ complete, 0 blocked/)
})
