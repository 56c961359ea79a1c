/** Tests which topology changes the cluster commits when a process hangs and later resumes. */

import { afterEach, describe, expect, it } from 'vitest'
import type { Log } from '../../../src/kernel/log.ts'
import { TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'

const SEEDS = Array.from({ length: 8 }, (_, i) => i + 1)
const NOWHERE = 'nowhere'

/** A test cluster that can prevent gossip streams from opening, and records the committed changes of node states. */
class HangBench {
  readonly cluster: TestCluster
  /** The kinds of the committed topology changes, keyed by epoch. */
  readonly #changes = new Map<number, string[]>()
  /** While this is true, no gossip stream opens, as if the network were too slow for every attempt. */
  isGossipLate = false

  constructor(nodes: number, seed: number) {
    const ignore = (): void => {}
    const note = (message: string, details?: object): void => {
      const { epoch, changes } = { ...details } as { epoch?: number; changes?: readonly string[] }
      if (message === 'topology' && epoch !== undefined && changes !== undefined)
        this.#changes.set(epoch, [...changes])
    }
    const log: Log = { debug: note, warn: ignore, error: ignore, info: note }
    this.cluster = new TestCluster({ nodes, seed, log })
    const { network } = this.cluster
    const dialer = network.dialer.bind(network)
    network.dialer = (host) => {
      const { open, close } = dialer(host)
      network.cut(host.name, NOWHERE)
      return {
        close,
        open: (address, options, handler) =>
          open(this.isGossipLate && options.lane === 'gossip' ? NOWHERE : address, options, handler),
      }
    }
  }

  /** Returns the kinds of node changes that were committed since the last call. */
  takeChanges(): string[] {
    const changes = [...this.#changes]
      .sort(([a], [b]) => a - b)
      .flatMap(([, kinds]) => kinds.filter((kind) => kind.startsWith('Node')))
    this.#changes.clear()
    return changes
  }

  stateOf({ nodeId }: TestNode): string | undefined {
    const planes = this.cluster.nodes.flatMap(({ core }) => (core === undefined ? [] : [core.control]))
    const newest = planes.reduce((a, b) => (b.epoch > a.epoch ? b : a))
    return newest.topology?.nodes.find((node) => node.nodeId === nodeId && node.state !== 'gone')?.state
  }

  /**
   * Pauses the node until it is declared dead, and then for another `moreMs`. The node's streams break during the
   * pause. After the node resumes, its gossip streams cannot reopen for `lateMs`.
   */
  async hang(node: TestNode, moreMs: number, lateMs: number): Promise<void> {
    const { cluster } = this
    node.host.pause()
    await cluster.waitFor(() => this.stateOf(node) === 'failed', 8000)
    this.isGossipLate = lateMs > 0
    for (const other of cluster.nodes) if (other !== node) cluster.network.reset(node.nodeId, other.nodeId)
    await cluster.time.advance(moreMs)
    node.host.resume()
    await cluster.time.advance(lateMs)
    this.isGossipLate = false
  }
}

describe('a process that hung until it was declared dead', () => {
  let bench: HangBench
  afterEach(() => bench.cluster.close())

  it.each(SEEDS)('is marked as failed exactly once and rejoins exactly once (seed %i)', async (seed) => {
    bench = new HangBench(seed % 2 === 0 ? 3 : 5, seed)
    const { cluster } = bench
    await cluster.start()
    await cluster.time.advance(2000 + 61 * seed)
    for (const [hang, lateMs] of [0, 400, 1300].entries()) {
      bench.takeChanges()
      const node = cluster.nodes[(seed + hang) % cluster.nodes.length] as TestNode
      await bench.hang(node, 37 * seed * hang, lateMs)
      await cluster.time.advance(6000)
      expect(bench.takeChanges(), `hang ${hang}`).toEqual(['NodeFailed', 'NodeJoined'])
    }
  })

  it('is marked as failed immediately if it is killed right after rejoining', async () => {
    bench = new HangBench(3, 100)
    const { cluster } = bench
    await cluster.start()
    const [, node] = cluster.nodes
    if (node === undefined) throw new Error('three nodes')
    await bench.hang(node, 500, 0)
    await cluster.waitFor(() => bench.stateOf(node) === 'active', 2000)
    const killedMs = cluster.time.monotonicMs()
    cluster.killNode(node)
    await cluster.waitFor(() => bench.stateOf(node) === 'failed', 2000)
    expect(cluster.time.monotonicMs() - killedMs).toBeLessThan(300)
  })

  it('gets a full new suspicion timeout if it loses power right after rejoining', async () => {
    bench = new HangBench(3, 101)
    const { cluster } = bench
    await cluster.start()
    const [, node] = cluster.nodes
    if (node === undefined) throw new Error('three nodes')
    node.host.pause()
    await cluster.waitFor(() => bench.stateOf(node) === 'failed', 8000)
    bench.isGossipLate = true
    for (const other of cluster.nodes) cluster.network.reset(node.nodeId, other.nodeId)
    node.host.resume()
    await cluster.waitFor(() => bench.stateOf(node) === 'active', 2000)
    const killedMs = cluster.time.monotonicMs()
    cluster.killNode(node, { what: 'power' })
    await cluster.time.advance(1000)
    expect(bench.stateOf(node)).toBe('active')
    await cluster.waitFor(() => bench.stateOf(node) === 'failed', 4000)
    expect(cluster.time.monotonicMs() - killedMs).toBeLessThan(4000)
  })
})

describe('a process that hangs for 0.8 s', () => {
  it.each(SEEDS)('is not declared dead and causes no copying of partitions (seed %i)', async (seed) => {
    const cluster = new TestCluster({ nodes: 3, seed })
    try {
      await cluster.start()
      const cache = await cluster.connect()
      await cluster.time.advance(1000)
      const before = cluster.nodes[0]?.core?.control.epoch
      for (let i = 0; i < 24; i++) {
        const [node, other] = [cluster.nodes[i % 3], cluster.nodes[(i + 1) % 3]] as [TestNode, TestNode]
        // In every fourth round, two nodes hang at once.
        const hung = i % 4 === 0 ? [node, other] : [node]
        for (const { host } of hung) host.pause()
        await cluster.time.advance(800)
        for (const { host } of hung) host.resume()
        await cluster.run(cache.set(`key-${i}`, i))
        await cluster.time.advance(1000 + 37 * ((i * seed) % 7))
      }
      expect(cluster.nodes.map(({ core }) => core?.control.epoch)).toEqual([before, before, before])
    } finally {
      cluster.close()
    }
  })
})
