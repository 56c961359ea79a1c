/**
 * Destroys the disks of two out of three nodes while the example shop application is running, and then follows the
 * guide's recovery steps.
 */

import { renameSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { Drill } from '../../support/processes/drill.ts'
import { until } from '../../support/runner/patience.ts'

const PORT = 22_000
const SECTION = 'operation: Recovering from a lost majority'

it('an operator can recover a cluster from the only surviving node, and former members are then rejected', async () => {
  // The carts are in the sessions, which a forced recovery would otherwise remove.
  const moreRegions = { sessions: { size: '16mb', keepAfterLoss: true } }
  await using drill = await Drill.start(PORT, { nodes: 3, moreRegions })
  const carts = [...drill.customers.carts]
  // Wait until all replicas are in sync, which also gives the customers' carts time to reach node1.
  expect((await drill.run('ringcache cluster safe --wait')).code).toBe(0)
  await Promise.all([drill.loseDisk('node2'), drill.kill('node3')])
  const data = join(drill.folder, 'data')
  renameSync(join(data, 'node3'), join(data, 'former'))

  // Wait until both the log and `ringcache status` report the lost majority. The log alone is not enough, because a
  // slow start can cause the same message.
  await until(() => drill.log('node1').includes('no majority of the voters answers'), 50)
  await until(async () => /1 of 3 up.*no majority/.test((await drill.run('ringcache status')).stdout), 100)
  const [status, check, refused] = await Promise.all([
    drill.run('ringcache status'),
    drill.run('ringcache cluster check'),
    drill.run('ringcache cluster recover --accept-loss'),
  ])
  expect(status.stdout).toMatch(/1 of 3 up.*no majority.*partitions +0 of 32 complete, 32 blocked/s)
  expect(check).toMatchObject({ code: 4, stdout: expect.stringMatching(/^critical.*missing: node2, node3/) })
  expect(refused).toMatchObject({ code: 2, stderr: expect.stringContaining('recover --force --dry-run') })

  expect(await drill.follow(`${SECTION} 1`)).toMatch(/shut out +node2, node3\nkept +32 of 32 partitions/)
  expect(await drill.follow(`${SECTION} 2`)).toMatch(/The cluster is recovered.*form a second cluster/s)
  expect(await drill.customers.lost(carts)).toEqual([])

  await drill.loseDisk('node3')
  renameSync(join(data, 'former'), join(data, 'node3'))
  const returned = await drill.run('ringcache start --node node3')
  expect(returned).toMatchObject({ code: 1, stderr: expect.stringContaining('this node is shut out') })
  expect(await drill.customers.lost(carts)).toEqual([])
})
