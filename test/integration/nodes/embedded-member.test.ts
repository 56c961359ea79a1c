/** Tests an application process that joins a cluster as an embedded member, on real sockets. */

import { afterEach, describe, expect, it } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { type NodeCluster, startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { PATIENT } from '../../support/runner/patience.ts'

const PORT = 17_640

describe('connect() with the option embedded.join', () => {
  let cluster: NodeCluster | undefined
  afterEach(() => cluster?.close())

  it('joins the process to the cluster as a data-holding member until close() is called', async () => {
    cluster = await startNodeCluster(PORT, 3)
    await using client = await connect<number>({ ...PATIENT, nodes: cluster.addresses })
    const keys = Array.from({ length: 200 }, (_, i) => `k${i}`)
    await client.mset(keys.map((key, i) => [key, i] as const))
    const member = await connect<number>({
      ...PATIENT,
      embedded: { join: cluster.addresses, address: `127.0.0.1:${PORT + 9}`, nodeId: 'app' },
    })
    expect(await member.mget(keys)).toEqual(keys.map((_, i) => i))
    await member.set('from the member', 1)
    expect(await client.get('from the member')).toBe(1)
    // Returns whether the embedded member replicates from every other node. This shows that the member has been
    // assigned replicas.
    const follows = (): boolean =>
      cluster?.nodes.every((node) =>
        node.status().peers.some((peer) => peer.nodeId === 'app' && peer.following),
      ) === true
    await expect.poll(follows).toBe(true)
    expect(await client.mget(keys)).toEqual(keys.map((_, i) => i))
    await member.close()
    expect(await client.mget(keys)).toEqual(keys.map((_, i) => i))
    for (const key of keys.slice(0, 50)) await client.set(key, -1)
    await expect.poll(follows).toBe(false)
  })

  it('refuses invalid or contradictory options', async () => {
    cluster = await startNodeCluster(PORT, 1)
    const join = cluster.addresses
    const address = `127.0.0.1:${PORT + 9}`
    const wrong = [
      { join: [] },
      { join: ['nowhere'] },
      { join },
      { address },
      { join, address, regions: [{ name: 'a' }] },
    ]
    for (const embedded of wrong) {
      await expect(connect({ ...PATIENT, embedded })).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
    }
    await expect(
      connect({ ...PATIENT, embedded: { join, address: `0.0.0.0:${PORT + 9}` } }),
    ).rejects.toMatchObject({
      code: 'CONFIGURATION',
    })
  })
})
