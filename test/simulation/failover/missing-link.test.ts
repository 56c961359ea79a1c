/** Tests planned handovers to a node that does not reach one of the other nodes, as with a missing firewall rule. */

import { describe, expect, it, onTestFinished } from 'vitest'
import { createTestCluster, type TestNode } from '../../../src/testing/index.ts'
import { adminOf } from '../../harness/admin-on-cluster.ts'

describe.each(['returns', 'joins'])('a node that %s', (how) => {
  it.for(['both ways', 'outwards', 'inwards'])(
    'fails no call while a link is blocked %s, and leads afterwards',
    async (way) => {
      const cluster = await createTestCluster({ node: { partitionCount: 16 } })
      onTestFinished(() => cluster.close())
      const cache = await cluster.connect()
      const node = how === 'joins' ? cluster.addNode() : (cluster.nodes[2] as TestNode)
      const peer = cluster.nodes[1] as TestNode
      await cluster.run(cluster.stopNode(node))
      cluster.network.resolve = (host, address) => {
        if (way !== 'inwards' && host === node.nodeId && address === peer.address) return undefined
        return way !== 'outwards' && host === peer.nodeId && address === node.address ? undefined : address
      }
      cluster.startNode(node)
      const errors: string[] = []
      for (let i = 0; i < 300; i++) {
        if (i === 150) {
          const { findings } = await cluster.run(adminOf(cluster, cluster.nodes.slice(0, 1), true).check())
          expect(findings.find(({ code }) => code === 'links-cut')?.message).toContain(
            `node-2 and ${node.nodeId}`,
          )
          cluster.network.resolve = undefined
        }
        cache.increment(`k${i % 61}`).catch((error) => errors.push(error.message))
        await cluster.time.advance(100)
      }
      expect(errors).toEqual([])
      expect(node.core?.status().primaries).toBeGreaterThanOrEqual(3)
    },
  )
})
