/**
 * Tests failure detection by gossip on virtual time: how quickly a failed node is declared dead, and that no healthy
 * node is. A node is "proven dead" if there is evidence that its process has ended, rather than only a timeout.
 */

import { describe, expect, it } from 'vitest'
import { GossipCluster } from '../harness/gossip-cluster.ts'

const SIZES = [3, 4, 5, 7]

describe('a killed process', () => {
  it.each(SIZES)('is known to be dead by all other nodes within 100 ms (%i nodes)', async (size) => {
    for (let seed = 1; seed <= 5; seed++) {
      const cluster = await GossipCluster.started(size, seed)
      await cluster.time.advance(137 * seed)
      const killedMs = cluster.time.monotonicMs()
      const victim = cluster.node(size)
      cluster.kill(victim)
      await cluster.time.advance(2000)
      const proofs = cluster.losses.filter(({ proven }) => proven)
      expect(new Set(proofs.map(({ seenBy }) => seenBy)).size, `seed ${seed}`).toBe(size - 1)
      expect(Math.max(...proofs.map(({ atMs }) => atMs)) - killedMs, `seed ${seed}`).toBeLessThan(100)
      expect(new Set(cluster.losses.map(({ nodeId }) => nodeId))).toEqual(new Set([victim.nodeId]))
    }
  })

  it('is detected only by the suspicion timeout in a cluster of two nodes', async () => {
    const cluster = await GossipCluster.started(2)
    cluster.kill(cluster.node(2))
    await cluster.time.advance(1900)
    expect(cluster.losses).toEqual([])
    expect(cluster.view(cluster.node(1), cluster.node(2))).toMatchObject({ verdict: 'suspect' })
    await cluster.time.advance(300)
    expect(cluster.losses).toMatchObject([{ nodeId: 'n2', verdict: 'dead', proven: false }])
  })

  it('is known to be dead as soon as a new process of the same node appears', async () => {
    for (let seed = 1; seed <= 5; seed++) {
      const cluster = await GossipCluster.started(3, seed)
      const victim = cluster.node(3)
      const first = victim.incarnation
      cluster.kill(victim)
      cluster.startNode(victim)
      await cluster.time.advance(1000)
      for (const node of [cluster.node(1), cluster.node(2)]) {
        expect(cluster.view(node, victim, first), `seed ${seed}`).toMatchObject({
          verdict: 'dead',
          proven: true,
        })
        cluster.expectAlive(node, victim)
      }
      expect(new Set(cluster.losses.map(({ incarnation }) => incarnation))).toEqual(new Set([first]))
    }
  })

  it('is presumed dead about 3 s after its host loses power, and is proven dead once the node restarts', async () => {
    const cluster = await GossipCluster.started(3)
    const victim = cluster.node(3)
    const first = victim.incarnation
    victim.gossip = undefined
    victim.host.crash()
    cluster.network.powerOff(victim.host)
    await cluster.time.advance(6000)
    expect(cluster.view(cluster.node(1), victim, first)).toMatchObject({ verdict: 'dead', proven: false })
    cluster.network.powerOn(victim.host)
    cluster.startNode(victim)
    await cluster.time.advance(4000)
    for (const node of [cluster.node(1), cluster.node(2)]) {
      expect(cluster.view(node, victim, first)).toMatchObject({ verdict: 'dead', proven: true })
      cluster.expectAlive(node, victim)
    }
  })
})

describe('a hung process', () => {
  it.each(SIZES)(
    'is declared dead by timeout after about three seconds, without proof that it has ended (%i nodes)',
    async (size) => {
      for (let seed = 1; seed <= 4; seed++) {
        const cluster = await GossipCluster.started(size, seed)
        const hung = cluster.node(2)
        await cluster.time.advance(91 * seed)
        const hungMs = cluster.time.monotonicMs()
        hung.host.pause()
        await cluster.time.advance(8000)
        const { losses } = cluster
        expect(new Set(losses.map(({ seenBy }) => seenBy)).size, `seed ${seed}`).toBe(size - 1)
        expect(losses.every(({ nodeId, proven }) => nodeId === 'n2' && !proven)).toBe(true)
        const firstMs = Math.min(...losses.map(({ atMs }) => atMs)) - hungMs
        const lastMs = Math.max(...losses.map(({ atMs }) => atMs)) - hungMs
        expect(firstMs, `seed ${seed}`).toBeGreaterThan(2500)
        expect(lastMs, `seed ${seed}`).toBeLessThan(4000)
      }
    },
  )

  it('counts as alive again if it resumes after being declared dead', async () => {
    const cluster = await GossipCluster.started(3)
    const hung = cluster.node(2)
    hung.host.pause()
    await cluster.time.advance(8000)
    expect(cluster.losses.length).toBe(2)
    cluster.changes.length = 0
    hung.host.resume()
    await cluster.time.advance(5000)
    for (const node of cluster.nodes) for (const other of cluster.nodes) cluster.expectAlive(node, other)
    expect(cluster.losses).toEqual([])
    expect(cluster.nodes.map(({ condemned }) => condemned)).toEqual([0, 0, 0])
    expect(hung.gossip?.counters.selfRefuted).toBeGreaterThan(0)
    expect(cluster.node(1).gossip?.counters.deathsRefuted).toBe(1)
  })

  it.each(SIZES)(
    'is not declared dead and suspects no other node if it resumes after two seconds (%i nodes)',
    async (size) => {
      for (let seed = 1; seed <= 6; seed++) {
        const cluster = await GossipCluster.started(size, seed)
        const stalled = cluster.node(1)
        await cluster.time.advance(173 * seed)
        stalled.host.pause()
        await cluster.time.advance(2000)
        stalled.host.resume()
        await cluster.time.advance(8000)
        expect(cluster.losses, `seed ${seed}`).toEqual([])
        const accused = cluster.changes.filter(({ verdict }) => verdict === 'suspect')
        expect(new Set(accused.map(({ nodeId }) => nodeId)), `seed ${seed}`).toEqual(new Set(['n1']))
        for (const node of cluster.nodes) cluster.expectAlive(node, stalled)
        expect(stalled.gossip?.counters.suspicions).toBe(0)
      }
    },
  )

  it('a briefly stalled peer reads the pending refutation instead of declaring the process dead', async () => {
    const cluster = await GossipCluster.started(3)
    const [judge, accused] = [cluster.node(1), cluster.node(2)]
    accused.host.pause()
    while (cluster.view(judge, accused)?.verdict !== 'suspect') await cluster.time.advance(1)
    const suspectMs = cluster.changes.find(({ seenBy }) => seenBy === 'n1')?.atMs ?? 0
    // Pause `judge` just before the suspicion expires at 2,000 ms. When `judge` resumes, the timer fires before the
    // socket is read.
    await cluster.time.advance(suspectMs + 1850 - cluster.time.monotonicMs())
    accused.host.resume()
    judge.host.pause()
    await cluster.time.advance(200)
    judge.host.resume()
    await cluster.time.advance(3000)
    expect(cluster.losses).toEqual([])
    cluster.expectAlive(judge, accused)
  })

  it('reports its event-loop lag to the other nodes after it resumes', async () => {
    const cluster = await GossipCluster.started(3)
    cluster.node(1).host.pause()
    await cluster.time.advance(900)
    cluster.node(1).host.resume()
    await cluster.time.advance(50)
    const told = [2, 3].map((n) => cluster.view(cluster.node(n), cluster.node(1))?.loopLagMs ?? 0)
    expect(Math.max(...told)).toBeGreaterThan(300)
    await cluster.time.advance(4000)
    expect(cluster.view(cluster.node(2), cluster.node(1))?.loopLagMs).toBe(0)
  })
})

describe('network cuts', () => {
  it.each([3, 5])(
    'a cut between two of %i nodes causes no suspicion while both can reach the other nodes',
    async (size) => {
      for (let seed = 1; seed <= 4; seed++) {
        const cluster = await GossipCluster.started(size, seed)
        cluster.cutBoth(cluster.node(1), cluster.node(2))
        await cluster.time.advance(20_000)
        expect(cluster.changes, `seed ${seed}`).toEqual([])
      }
    },
  )

  it('a one-way cut causes no node to be suspected', async () => {
    const cluster = await GossipCluster.started(3)
    cluster.network.cut('n1', 'n2')
    await cluster.time.advance(20_000)
    expect(cluster.changes).toEqual([])
  })

  it('an isolated node and its peers consider each other dead until the cut heals', async () => {
    const cluster = await GossipCluster.started(5)
    const lonely = cluster.node(3)
    for (const node of cluster.nodes) if (node !== lonely) cluster.cutBoth(node, lonely)
    await cluster.time.advance(15_000)
    for (const node of cluster.nodes) {
      if (node === lonely) continue
      expect(cluster.view(node, lonely)).toMatchObject({ verdict: 'dead', proven: false })
      expect(cluster.view(lonely, node)).toMatchObject({ verdict: 'dead', proven: false })
    }
    cluster.network.healAll()
    await cluster.time.advance(10_000)
    for (const node of cluster.nodes) for (const other of cluster.nodes) cluster.expectAlive(node, other)
  })
})

describe('a node that leaves', () => {
  it('is immediately seen by all other nodes as having left, not as dead', async () => {
    const cluster = await GossipCluster.started(5)
    const leaver = cluster.node(4)
    const before = cluster.time.monotonicMs()
    await cluster.time.until(leaver.gossip?.leave() ?? Promise.reject(new Error('not running')))
    expect(cluster.time.monotonicMs() - before).toBeLessThan(200)
    leaver.gossip?.close()
    cluster.kill(leaver)
    await cluster.time.advance(10_000)
    expect(cluster.losses.map(({ seenBy }) => seenBy).sort()).toEqual(
      expect.arrayContaining(['n1', 'n2', 'n3', 'n5']),
    )
    expect(cluster.losses.every(({ nodeId, verdict }) => nodeId === 'n4' && verdict === 'left')).toBe(true)
    cluster.startNode(leaver)
    await cluster.time.advance(3000)
    for (const node of cluster.nodes) cluster.expectAlive(node, leaver)
  })

  it('does not wait for an acknowledgement from a removed peer that is still connected', async () => {
    const cluster = await GossipCluster.started(3)
    await cluster.time.until(cluster.node(3).gossip?.leave() ?? Promise.reject(new Error('not running')))
    const { gossip } = cluster.node(1)
    gossip?.setPeers([cluster.node(2)])
    await cluster.time.advance(100)
    const left = gossip?.leave().then(() => 'acknowledged')
    await cluster.time.advance(500)
    expect(await Promise.race([left, 'waiting'])).toBe('acknowledged')
  })

  it('waits at most one second for nodes that do not acknowledge its departure', async () => {
    const cluster = await GossipCluster.started(3)
    cluster.node(2).host.pause()
    const before = cluster.time.monotonicMs()
    await cluster.time.until(cluster.node(1).gossip?.leave() ?? Promise.reject(new Error('not running')))
    expect(cluster.time.monotonicMs() - before).toBe(1000)
  })
})

describe('a bad network', () => {
  it('no node is declared dead when every fifth frame is delayed', async () => {
    for (let seed = 1; seed <= 12; seed++) {
      // A slow frame models a lost packet, whose retransmission takes 10 to 50 times the latency.
      const network = { latencyMinMs: 0.5, latencyMaxMs: 6, slowShare: 0.2 }
      const cluster = await GossipCluster.started(3 + (seed % 5), seed, network)
      await cluster.time.advance(20_000)
      expect(cluster.losses, `seed ${seed}`).toEqual([])
    }
  })
})

describe('gossip', () => {
  it('tells a node which peers have a newer topology, or a different topology with the same epoch', async () => {
    const cluster = await GossipCluster.started(3)
    cluster.node(2).gossip?.setTopology(7, 0xabc)
    await cluster.time.advance(2000)
    expect(cluster.node(1).ahead).toContainEqual(['n2', 7, 0xabc])
    expect(cluster.node(3).ahead).toContainEqual(['n2', 7, 0xabc])
    expect(cluster.node(2).ahead).toEqual([])
    cluster.node(1).gossip?.setTopology(7, 0xabc)
    cluster.node(3).gossip?.setTopology(7, 0xdef)
    for (const { ahead } of cluster.nodes) ahead.length = 0
    await cluster.time.advance(2000)
    expect(cluster.node(1).ahead.every(([from, , hash]) => from === 'n3' && hash === 0xdef)).toBe(true)
    expect(cluster.node(1).ahead.length).toBeGreaterThan(0)
  })

  it('declares a process dead if it is listed in the topology but has never answered', async () => {
    const cluster = new GossipCluster(3)
    cluster.startNode(cluster.node(1))
    cluster.startNode(cluster.node(2))
    await cluster.time.advance(1000)
    const absent = { nodeId: 'n3', incarnation: 'abababababababab', address: '10.0.0.3:1' }
    cluster.node(1).gossip?.expect([absent])
    await cluster.time.advance(6000)
    expect(cluster.losses.every(({ nodeId, proven }) => nodeId === 'n3' && !proven)).toBe(true)
    expect(cluster.losses.length).toBeGreaterThan(0)
    // Start a different incarnation of the node, which proves that the expected incarnation is dead.
    cluster.startNode(cluster.node(3))
    await cluster.time.advance(3000)
    expect(cluster.view(cluster.node(1), cluster.node(3), absent.incarnation)).toMatchObject({
      verdict: 'dead',
      proven: true,
    })
  })

  it('costs each idle node only one probe and one ack per interval', async () => {
    const cluster = await GossipCluster.started(3)
    let frames = 0
    await cluster.time.advance(10_000)
    cluster.network.onDelivery = () => frames++
    await cluster.time.advance(20_000)
    expect(frames).toBeLessThan(3 * 2 * 40 + 20)
  })
})
