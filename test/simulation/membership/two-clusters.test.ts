/** Tests a node with an empty disk between two clusters that have the same name and node ids, and no credentials. */

import { expect, it, onTestFinished } from 'vitest'
import { createTestCluster, type TestCluster, type TestNode } from '../../../src/testing/index.ts'

async function install(site: string, beside?: TestCluster): Promise<TestCluster> {
  const nodes = [1, 2, 3].map((i) => ({ nodeId: `node-${i}`, address: `${site}-node-${i}:7401`, zone: '' }))
  const cluster = await createTestCluster({
    site,
    ...(beside && { beside, seed: 2 }),
    eachNode: (host) => ({ clusterName: 'shop', nodeId: host.slice(2), nodes }),
  })
  onTestFinished(() => cluster.close())
  return cluster
}

const CASES = ['it dials the other cluster', 'the other cluster dials it'].flatMap((mistake) =>
  ['runs', 'has stopped'].flatMap((twin) => ['own', 'other'].map((slower) => ({ mistake, twin, slower }))),
)

it.for(CASES)(
  'no member is harmed if $mistake, its twin there $twin, and the $slower cluster is slower',
  async ({ mistake, twin, slower }) => {
    const own = await install('a')
    const other = await install('b', own)
    const { network, time } = own
    const [newcomer, namesake] = [own.nodes[2], other.nodes[2]] as [TestNode, TestNode]
    await own.run(own.stopNode(newcomer))
    if (twin === 'has stopped') await own.run(other.stopNode(namesake))
    const members = (cluster: TestCluster) => cluster.nodes.filter((node) => node.core && node !== newcomer)
    for (const { nodeId } of (slower === 'own' ? own : other).nodes) network.delay(nodeId, newcomer.nodeId, 3)
    const [from, dialled, reached] =
      mistake === 'it dials the other cluster'
        ? [newcomer.nodeId, 'a-node-1:7401', 'b-node-1:7401']
        : ['b-node-1', namesake.address, newcomer.address]
    network.resolve = (host, address) => (host === from && address === dialled ? reached : address)
    // The slow disk keeps the node without a cluster while both clusters talk to it.
    own.startNode(newcomer, { disk: 'empty' })
    newcomer.disk.slowness = 200
    for (let i = 0; i < 10; i++) {
      if (i === 3) network.reset('b-node-1', namesake.nodeId)
      await time.advance(500)
    }
    network.resolve = undefined
    await time.advance(8000)

    for (const [cluster, foreign] of [
      [own, other],
      [other, own],
    ] as const)
      for (const { core } of members(cluster)) {
        expect([core?.state, core?.failure]).toEqual(['serving', undefined])
        const known = core?.control.topology?.nodes.map(({ incarnation }) => incarnation)
        for (const stranger of members(foreign)) expect(known).not.toContain(stranger.core?.incarnation)
      }
    if (twin === 'runs')
      expect(newcomer.core?.status().clusterId).toBe(own.nodes[0]?.core?.status().clusterId)
  },
)
