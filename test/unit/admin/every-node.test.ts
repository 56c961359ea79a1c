/** Tests that `EveryNode` sends a request to all nodes, and lists the nodes that do not answer. */

import { describe, expect, it } from 'vitest'
import type { AdminChannelPort } from '../../../src/admin/admin-client.ts'
import { EveryNode } from '../../../src/admin/every-node.ts'
import { CacheError } from '../../../src/kernel/errors.ts'

/** A fake cluster that opens admin channels to its nodes by address. */
class FakeCluster {
  readonly open = new Set<string>()
  readonly down = new Set<string>()
  nodes: { nodeId: string; address: string }[] = []
  isStarting = false
  /** Maps additional addresses to the ids of the nodes that they forward to. */
  readonly forwarded = new Map<string, string>()

  readonly channelTo = (address: string): AdminChannelPort => {
    this.open.add(address)
    return {
      address,
      call: async (method) => {
        if (this.down.has(address)) throw new CacheError('UNAVAILABLE', `no answer from ${address}`)
        if (method === 'listNodes' && this.isStarting) throw new CacheError('NOT_READY', 'starting')
        if (method === 'status')
          return {
            nodeId:
              this.forwarded.get(address) ?? this.nodes.find((node) => node.address === address)?.nodeId,
          }
        return method === 'listNodes' ? { nodes: this.nodes } : { from: address }
      },
      close: () => this.open.delete(address),
    }
  }
}

const three = [
  { nodeId: 'n1', address: 'a' },
  { nodeId: 'n2', address: 'b' },
  { nodeId: 'n3', address: 'c' },
]

function every(places: FakeCluster, ...addresses: string[]): EveryNode {
  return new EveryNode(places.channelTo, addresses, 1000)
}

describe('EveryNode', () => {
  it('discovers all nodes through one address, and asks each node', async () => {
    const places = new FakeCluster()
    places.nodes = three
    const nodes = every(places, 'b')
    expect(await nodes.find()).toEqual(three)
    const { answers, missing } = await nodes.ask('getMetrics', () => ({}))
    expect(answers).toEqual(expect.arrayContaining([{ from: 'a' }, { from: 'b' }, { from: 'c' }]))
    expect(missing).toEqual([])
    nodes.close()
    expect(places.open).toEqual(new Set())
  })

  it('lists the nodes that do not answer, and returns the answers of the other nodes', async () => {
    const places = new FakeCluster()
    places.nodes = three
    places.down.add('a').add('c')
    const nodes = every(places, 'a', 'b')
    await nodes.find()
    const { answers, missing } = await nodes.ask('getMetrics', () => ({}))
    expect(answers).toEqual([{ from: 'b' }])
    expect(missing).toEqual([
      { nodeId: 'n1', address: 'a', reason: 'no answer from a' },
      { nodeId: 'n3', address: 'c', reason: 'no answer from c' },
    ])
  })

  it('falls back to a user-supplied address only if a node does not answer at its advertised address', async () => {
    const places = new FakeCluster()
    places.nodes = three
    places.down.add('b').add('c')
    places.forwarded.set('x', 'n1').set('y', 'n2')
    const { answers, missing } = await every(places, 'x', 'y').askAll('getMetrics', {})
    expect(answers).toEqual([{ from: 'a' }, { from: 'y' }])
    expect(missing).toEqual([{ nodeId: 'n3', address: 'c', reason: 'no answer from c' }])
  })

  it('skips the nodes for which the caller supplies no request', async () => {
    const places = new FakeCluster()
    places.nodes = three
    places.down.add('c')
    const nodes = every(places, 'a')
    await nodes.find()
    const only = (id: string) => nodes.ask('getMetrics', ({ nodeId }) => (nodeId === id ? {} : undefined))
    expect(await only('n2')).toEqual({ answers: [{ from: 'b' }], missing: [] })
    await expect(only('n3')).rejects.toMatchObject({ code: 'UNAVAILABLE', message: 'no answer from c' })
  })

  it('uses the given addresses as the node list while the cluster is starting', async () => {
    const places = new FakeCluster()
    places.isStarting = true
    places.down.add('b')
    const nodes = every(places, 'a', 'b')
    await nodes.find()
    const { answers, missing } = await nodes.ask('getMetrics', () => ({}))
    expect(answers).toEqual([{ from: 'a' }])
    expect(missing).toMatchObject([{ nodeId: '', address: 'b' }])
    places.isStarting = false
    places.nodes = three
    expect(await nodes.find()).toEqual(three)
  })

  it('keeps the node list while no node answers, and closes the channel to a node that has left', async () => {
    const places = new FakeCluster()
    places.nodes = three
    const nodes = every(places, 'a')
    await nodes.find()
    await nodes.ask('getMetrics', () => ({}))
    places.down.add('a').add('b').add('c')
    expect(await nodes.find()).toEqual(three)
    await expect(nodes.ask('getMetrics', () => ({}))).rejects.toMatchObject({ code: 'UNAVAILABLE' })
    places.down.clear()
    places.nodes = three.slice(0, 2)
    expect(await nodes.find()).toEqual(three.slice(0, 2))
    expect(places.open).toEqual(new Set(['a', 'b']))
  })
})
