/** Tests the `sites` option of a region in cluster.yaml. */

import { expect, it, onTestFinished } from 'vitest'
import { differences } from '../../../src/config/differences.ts'
import { parseClusterConfig } from '../../../src/config/load.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import type { Topology } from '../../../src/topology/topology.ts'

const configWith = (region: string) =>
  parseClusterConfig(
    `nodes: [{ id: a, address: '127.0.0.1:7401' }]\nregions: { carts: ${region} }`,
    'cluster.yaml',
  )

it('the configuration check suggests "site add" if a region has the sites option but no site is linked yet', async () => {
  const config = configWith('{ sites: { source: eu } }')
  expect(config.regions[1]?.sites).toEqual({ mode: 'copy', source: 'eu', onGap: 'clear' })
  const regions = config.regions.map(({ hasDefaultMinInSync: _, ...region }) => region)
  const cluster = await createTestCluster({ nodes: 1, regions })
  onTestFinished(() => cluster.close())
  const found = differences(config, cluster.nodes[0]?.core?.control.topology as Topology)
  expect(found.map(({ text }) => text).join()).toContain(
    'site add SITE HOST:PORT --region carts --mode copy --source eu',
  )
})

it('the configuration rejects a region that both replicates to other sites and writes to a database', () => {
  expect(() => configWith('{ sites: {}, write: behind }')).toThrow('cannot write to a database')
})
