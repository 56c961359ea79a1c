/**
 * Tests uploads that begin before the node is ready to store them. This can happen because a node accepts streams
 * before it has a topology.
 */

import { expect, it } from 'vitest'
import { Opcode, writeOperationId, writeOperationStart } from '../../../src/wire/operations.ts'
import { RawClient, target, uploadFrames } from '../../support/protocol/raw-client.ts'
import { ScriptedCluster } from '../harness/scripted-cluster.ts'

const VALUE = new Uint8Array(100_000)

/** Opens a bulk stream to a restarted node, which receives no frames from its peers until `release` is called. */
async function startingNode() {
  const cluster = await ScriptedCluster.start()
  const node = cluster.node(2)
  cluster.killNode(node)
  const release = cluster.network.hold(({ from, to }) => to === node.nodeId && from !== 'raw')
  cluster.startNode(node, { disk: 'empty' })
  const dialer = cluster.network.dialer(cluster.clientHost('raw'))
  const raw = new RawClient(dialer, node.address, '00000000000000ab', 'bulk')
  await cluster.run(raw.opened())
  return { cluster, node, raw, release }
}

it('an upload that began before the node had a topology fails with NOT_READY, and its stream stays open', async () => {
  const { cluster, node, raw, release } = await startingNode()
  const [first, second] = uploadFrames(7, VALUE, 60_000) as [Uint8Array, Uint8Array]
  raw.send(first)
  await cluster.time.advance(20)
  expect(node.core?.dataPlane).toBeUndefined()
  release()
  await cluster.waitFor(() => node.core?.dataPlane !== undefined)
  raw.send(second)
  const result = await cluster.run(
    raw.request((w) => {
      writeOperationStart(w, Opcode.setUploaded, 0, 0)
      target(w, 'k', 0)
      writeOperationId(w, 1)
      w.uint8(0)
      w.uint32(7)
    }),
  )
  expect([result.error?.code, raw.ended]).toEqual(['NOT_READY', false])
})

it("refused uploads do not count towards a stream's limit on open uploads", async () => {
  const { cluster, raw } = await startingNode()
  for (let i = 0; i < 300; i++)
    expect((await cluster.run(raw.setLarge('k', VALUE.subarray(0, 10)))).error?.code).toBe('NOT_READY')
})
