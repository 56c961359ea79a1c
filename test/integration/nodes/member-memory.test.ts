/**
 * Tests the memory accounting of a node that is embedded in an application, and the related warning of `cluster check`.
 * The test uses real sockets.
 */

import { expect, it } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { ask } from '../../support/processes/commands.ts'
import { PATIENT } from '../../support/runner/patience.ts'

const PORT = 17_655

it("an embedded node does not count its application's memory towards its own memory limit", async () => {
  const more = { replication: { partitions: 8, backlog: '16mb' }, regions: { default: { size: '300mb' } } }
  await using cluster = await startNodeCluster(PORT, 1, more)
  const embedded = {
    join: cluster.addresses,
    address: `127.0.0.1:${PORT + 1}`,
    nodeId: 'app',
    memory: '128mb',
  } as const
  await using member = await connect({ ...PATIENT, embedded })
  const check = async (): Promise<string> => (await ask(cluster.addresses, 'cluster', 'check')).stdout
  // The memory available for entries is 85 % of the limit, minus 16 MB for the replication backlog. If the node counted
  // the application's heap, only the minimum of 16 MB would be available.
  await expect.poll(check).toMatch(/app needs 150mb and has 9\dmb/)
  await member.mset(Array.from({ length: 100 }, (_, i) => [`key-${i}`, i] as const))
  expect((await member.stats()).entries).toBe(100)
})
