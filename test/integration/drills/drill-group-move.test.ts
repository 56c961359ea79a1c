/** Follows the guide's steps for placement groups while the example shop application is running. */

import { expect, it } from 'vitest'
import { connect } from '../../../src/index.ts'
import { Drill } from '../../support/processes/drill.ts'
import { PATIENT } from '../../support/runner/patience.ts'

it('a placement group moves to other nodes, and loses no acknowledged write', async () => {
  await using drill = await Drill.start(22_610, {
    nodes: 4,
    // Use the tolerant `wan` timeouts, so that a busy test machine does not cause live nodes to be declared dead.
    replication: { partitions: 16, network: 'wan' },
    groups: { customers: { nodes: ['node1', 'node2'], factor: 2, partitions: 16 } },
    regions: { pages: { coherent: true }, limits: {}, sessions: { group: 'customers' } },
  })
  await using sessions = await connect({ nodes: ['127.0.0.1:22613'], region: 'sessions', ...PATIENT })
  const holders = async (): Promise<string[]> =>
    (await sessions.stats()).nodes
      .filter(({ entries }) => entries > 0)
      .map(({ node }) => node)
      .sort()
  await expect.poll(holders).toEqual(['node1', 'node2'])

  await drill.follow('placement: Moving a group 1')
  await expect.poll(holders).toEqual(['node3', 'node4'])
  await expect
    .poll(async () => (await drill.run('ringcache cluster check')).stdout)
    .toContain('group alter customers --nodes node1,node2')
  expect(await drill.follow('placement: Copies and placement 1')).toMatch(
    /orders +2 +128 +\d+ +node2,node3 +orders/,
  )

  await drill.kill('node1')
  await drill.customers.served()
  expect(await drill.customers.lost()).toEqual([])
})
