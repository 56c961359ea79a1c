/**
 * Tests rolling restarts that give an unprotected cluster a secret and later replace that secret. Meanwhile the cluster
 * must acknowledge and keep every write.
 */

import { afterEach, describe, expect, it } from 'vitest'
import { PeerAccess, type PeerAccessOptions } from '../../../src/membership/peer-access.ts'
import { createTestCluster, type TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { unhealed } from '../harness/healing.ts'

const FIRST = 'the first secret of this very cluster'
const SECOND = 'the second secret of this very cluster'

/** The sequence of configurations that docs/guide/security.md tells operators to roll out. */
const STEPS: readonly PeerAccessOptions[] = [
  { secrets: [FIRST], isOptional: true },
  { secrets: [FIRST] },
  { secrets: [SECOND, FIRST] },
  { secrets: [SECOND] },
]

let running: TestCluster | undefined

afterEach(() => {
  running?.close()
  running = undefined
})

describe('a cluster', () => {
  it('gets a secret and replaces it without an outage', async () => {
    let options: PeerAccessOptions = {}
    const cluster = await createTestCluster({ seed: 11, access: () => new PeerAccess(options) })
    running = cluster
    const cache = await cluster.connect<number>({ timeout: 2000 })
    let writes = 0
    let stopped = false
    const writing = (async () => {
      while (!stopped) {
        await cache.set(`key ${writes % 50}`, writes)
        writes++
      }
    })()
    for (options of STEPS) {
      for (const node of cluster.nodes) {
        await cluster.run(cluster.stopNode(node))
        cluster.startNode(node)
        await cluster.waitFor(() => cluster.isServing() && unhealed(cluster).length === 0, 60_000)
      }
    }
    stopped = true
    await cluster.run(writing)
    expect(writes).toBeGreaterThan(500)
    const last = writes - 1
    expect(await cluster.run(cache.get(`key ${last % 50}`))).toBe(last)
  })

  it('forms with a secret, and does not admit a node that has a different secret', async () => {
    const secretOf = (nodeId: string): string => (nodeId === 'node-4' ? SECOND : FIRST)
    const cluster = await createTestCluster({
      seed: 12,
      access: (nodeId) => new PeerAccess({ secrets: [secretOf(nodeId)] }),
    })
    running = cluster
    const stranger: TestNode = cluster.addNode()
    cluster.startNode(stranger)
    await cluster.time.advance(10_000)
    expect(stranger.core?.status().state).toBe('starting')
    expect(stranger.core?.control.topology).toBeUndefined()
    const names = cluster.nodes[0]?.core?.control.topology?.nodes.map(({ nodeId }) => nodeId)
    expect(names).toEqual(['node-1', 'node-2', 'node-3'])
  })
})
