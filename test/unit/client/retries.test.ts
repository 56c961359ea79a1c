import { describe, expect, it } from 'vitest'
import { resultsOfMset } from '../../../src/client/operations/mset-results.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import type { Epoch, PartitionEpoch } from '../../../src/kernel/ids.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import { PROTOCOL_VERSION_MIN } from '../../../src/wire/frames.ts'
import { CountRestart, Opcode } from '../../../src/wire/operations.ts'
import { type Bench, makeBench, openBench } from '../../support/clients/client-on-loopback.ts'
import type { FakeNode } from '../../support/protocol/fake-node.ts'

function singleNodeOf(nodes: readonly FakeNode[]): FakeNode {
  const [node] = nodes
  if (node === undefined || nodes.length > 1) throw new Error('expected one node')
  return node
}

/** Returns the next topology for a cluster with two nodes and one partition, with the second node as the primary. */
function withSecondPrimary(topology: Topology): Topology {
  return {
    ...topology,
    epoch: 2 as Epoch,
    partitions: [
      {
        partitionEpoch: 2 as PartitionEpoch,
        primary: 1,
        inSync: [1, 0],
        learners: [],
        unsettled: [],
        recoveredAt: 0,
      },
    ],
  }
}

describe('the retry logic of the client', () => {
  for (const code of [
    'NOT_PRIMARY',
    'NO_ROLE',
    'STALE_EPOCH',
    'OVERLOADED',
    'UNAVAILABLE',
    'NOT_READY',
    'NOT_ENOUGH_REPLICAS',
    'CLOSED',
  ] as const) {
    it(`reuses the operation id when it retries a write after ${code}`, async () => {
      const { cache, run, cluster } = await openBench({}, { nodes: 1 })
      const node = singleNodeOf(cluster.nodes)
      let refusals = 2
      node.behave = () => (refusals-- > 0 ? code : undefined)
      await run(cache.set('k', 1))
      expect(node.received.map((op) => op.opcode)).toEqual([Opcode.set, Opcode.set, Opcode.set])
      expect(new Set(node.received.map((op) => `${op.session}/${op.counter}`)).size).toBe(1)
    })
  }

  for (const code of ['INVALID_ARGUMENT', 'VALUE_TOO_LARGE', 'WRONG_TYPE'] as const) {
    it(`does not retry a write that was refused with ${code}`, async () => {
      const { cache, failure, cluster } = await openBench({}, { nodes: 1 })
      const node = singleNodeOf(cluster.nodes)
      node.behave = () => code
      expect(await failure(cache.set('k', 1))).toMatchObject({ code })
      expect(node.received).toHaveLength(1)
    })
  }

  it('encodes a queued write again if its node returns with the previous release', async () => {
    const { cache, run, cluster, time } = await openBench({ ttl: '1m' }, { nodes: 1 })
    const node = singleNodeOf(cluster.nodes)
    node.behave = () => 'WRONG_TYPE'
    cluster.kill(0)
    await time.advance(1)
    const counting = cache.count('k', 1, { restartTtl: true }).catch(() => {})
    cluster.options.version = PROTOCOL_VERSION_MIN
    cluster.revive(0)
    await run(counting)
    expect(node.received.map(({ opcode, mode }) => [opcode, mode])).toEqual([
      [Opcode.count, CountRestart.given],
    ])
  })

  it('refuses a node that chooses a protocol version before 1.5.0, with the upgrade step', async () => {
    await expect(makeBench({ nodes: 1, version: 12 }).connect()).rejects.toMatchObject({
      code: 'VERSION_MISMATCH',
      message: expect.stringContaining('upgrade that node to ringcache 1.5.0 or later'),
    })
  })

  it('retries a write after OUTCOME_UNKNOWN, and reports OUTCOME_UNKNOWN if no retry succeeds', async () => {
    const { cache, run, failure, cluster } = await openBench({}, { nodes: 1 })
    const node = singleNodeOf(cluster.nodes)
    let unknown = 1
    node.behave = () => (unknown-- > 0 ? 'OUTCOME_UNKNOWN' : undefined)
    await run(cache.set('k', 1))
    expect(new Set(node.received.map((op) => `${op.session}/${op.counter}`)).size).toBe(1)
    expect(node.received).toHaveLength(2)
    node.behave = () => (unknown++ < 0 ? 'OUTCOME_UNKNOWN' : 'NOT_PRIMARY')
    expect(await failure(cache.set('k', 2))).toMatchObject({ code: 'OUTCOME_UNKNOWN', retryable: false })
  })

  it('retries reads and writes after a lost connection, and keeps the operation id of a write', async () => {
    const { cache, run, cluster, time } = await openBench({}, { nodes: 1 })
    const node = singleNodeOf(cluster.nodes)
    node.behave = () => 'hold'
    const write = cache.increment('n', 5)
    const read = cache.get('other')
    await time.advance(5)
    node.behave = undefined
    for (const stream of node.streams) stream.close(true)
    expect(await run(write)).toBe(10) // The fake node does not deduplicate retries.
    expect(await run(read)).toBeUndefined()
    const ids = node.received
      .filter((op) => op.opcode === Opcode.increment)
      .map((op) => `${op.session}/${op.counter}`)
    expect(ids).toHaveLength(2)
    expect(new Set(ids).size).toBe(1)
  })

  it('reports a write that was sent and never confirmed as OUTCOME_UNKNOWN', async () => {
    const { cache, cluster, time } = await openBench({}, { nodes: 1 })
    const node = singleNodeOf(cluster.nodes)
    node.behave = () => 'hold'
    const write = cache.set('k', 1).catch((error: unknown) => error)
    const read = cache.get('k').catch((error: unknown) => error)
    await time.advance(5)
    cluster.kill(0)
    await time.advance(2_500)
    expect(await write).toMatchObject({ code: 'OUTCOME_UNKNOWN', retryable: false })
    expect(await read).toMatchObject({ code: 'UNAVAILABLE', retryable: true, node: 'node-1' })
  })

  it('retries a call to a dead primary until the timeout, and then names the dead node in the error', async () => {
    const { cache, run, failure, cluster, time } = await openBench({ timeout: 1_500 })
    const key = 'k0'
    const dead = cluster.nodes.indexOf(cluster.primaryOf(key))
    cluster.kill(dead)
    const before = time.monotonicMs()
    const error = (await failure(cache.set(key, 1))) as CacheError
    expect(error.code).toBe('UNAVAILABLE')
    expect(error.node).toBe(`node-${dead + 1}`)
    expect(error.message).toContain(`node-${dead + 1}`)
    expect(time.monotonicMs() - before).toBeGreaterThan(1_300)
    expect(time.monotonicMs() - before).toBeLessThan(1_510)
    const other = Array.from({ length: 50 }, (_, i) => `x${i}`).find(
      (name) => cluster.primaryOf(name) !== cluster.nodes[dead],
    )
    await run(cache.set(other as string, 1))
    cluster.revive(dead)
    await time.advance(2_500)
    await run(cache.set(key, 1))
  })

  it('keeps retrying after NO_ROLE until the node serves the key or the call times out', async () => {
    const { cache, run, failure, cluster, time } = await openBench({}, { nodes: 1 })
    const node = singleNodeOf(cluster.nodes)
    node.behave = () => 'NO_ROLE'
    const read = cache.get('k')
    await time.advance(1_000)
    node.behave = undefined
    expect(await run(read)).toBeUndefined()
    node.behave = () => 'NO_ROLE'
    expect(await failure(cache.get('k'))).toMatchObject({ code: 'NO_ROLE' })
  })

  it('resends unanswered calls to the new primary as soon as the old primary is marked as failed', async () => {
    const { cache, run, cluster, time } = await openBench({}, { nodes: 2, partitions: 1 })
    const [first, second] = cluster.nodes
    if (first === undefined || second === undefined) throw new Error('two nodes')
    first.behave = () => 'hold'
    const [write, read] = [cache.set('k', 1), cache.get('k')]
    await time.advance(5)
    const queued = cache.set('k', 2)
    await time.advance(300)
    cluster.topology = failedOver(cluster.topology)
    second.push(cluster.topology)
    const before = time.monotonicMs()
    await run(Promise.all([write, read, queued]))
    expect(time.monotonicMs() - before).toBeLessThan(30)
    // The retried write keeps its original operation id.
    const sent = first.received.find((op) => op.opcode === Opcode.set)
    expect(second.received.find((op) => op.opcode === Opcode.set)).toMatchObject({ counter: sent?.counter })
  })

  it('follows a newer topology that a node pushes', async () => {
    const { cache, run, cluster, time } = await openBench({}, { nodes: 2, partitions: 1 })
    const [first, second] = cluster.nodes
    if (first === undefined || second === undefined) throw new Error('two nodes')
    await run(cache.set('k', 1))
    expect(first.received).toHaveLength(1)
    cluster.topology = withSecondPrimary(cluster.topology)
    first.push(cluster.topology)
    await time.advance(5)
    await run(cache.set('k', 2))
    expect(second.received).toHaveLength(1)
  })

  it('keeps the session id and operation id of a write when retrying on another node', async () => {
    const { cache, run, cluster } = await openBench({}, { nodes: 2, partitions: 1 })
    const [first, second] = cluster.nodes
    if (first === undefined || second === undefined) throw new Error('two nodes')
    first.behave = () => {
      cluster.topology = withSecondPrimary(cluster.topology)
      first.push(cluster.topology)
      return 'NOT_PRIMARY'
    }
    await run(cache.set('k', 1))
    const [original] = first.received
    const [retried] = second.received
    expect(retried?.session).toBe(original?.session)
    expect(retried?.counter).toBe(original?.counter)
    expect(retried?.session).not.toBe(second.hellos[0]?.session)
  })

  it("asks the application's `retry` function before each retry", async () => {
    const asked: [number, string][] = []
    const { cache, failure, cluster } = await openBench(
      {
        retry: (attempt, error) => {
          asked.push([attempt, error.code])
          return attempt < 3 ? 1 : false
        },
      },
      { nodes: 1 },
    )
    singleNodeOf(cluster.nodes).behave = () => 'OVERLOADED'
    expect(await failure(cache.get('k'))).toMatchObject({ code: 'OVERLOADED' })
    expect(asked).toEqual([
      [1, 'OVERLOADED'],
      [2, 'OVERLOADED'],
      [3, 'OVERLOADED'],
    ])
  })

  it("fails the call when the application's `retry` function throws", async () => {
    const retry = (): number => {
      throw new Error('mine')
    }
    const { cache, run, failure, cluster } = await openBench({ retry }, { nodes: 1 })
    const node = singleNodeOf(cluster.nodes)
    node.behave = () => 'OVERLOADED'
    expect(await failure(cache.get('k'))).toMatchObject({ code: 'OVERLOADED' })
    node.behave = undefined
    expect(await run(cache.get('k'))).toBeUndefined()
    expect(node.hellos).toHaveLength(1)
  })

  it('advances `firstIncomplete`, the id of the oldest unfinished write, as writes finish', async () => {
    const { cache, run, cluster } = await openBench({}, { nodes: 1 })
    const node = singleNodeOf(cluster.nodes)
    for (let i = 0; i < 5; i++) await run(cache.set('k', i))
    await run(cache.get('k'))
    expect(node.received.map((op) => op.counter)).toEqual([1, 2, 3, 4, 5, 0])
    expect(node.received.map((op) => op.firstIncomplete)).toEqual([1, 2, 3, 4, 5, 6])
  })
})

describe('a restarted node', () => {
  const keys = Array.from({ length: 60 }, (_, i) => `k${i}`)

  async function restarted(): Promise<Bench & { node: FakeNode; own: string; other: string }> {
    const bench = await openBench()
    const { cache, cluster, run, time } = bench
    await run(cache.mset(keys.map((key) => [key, key] as const)))
    const node = cluster.node(0)
    cluster.kill(0)
    node.incarnation = 'feedfeedfeedfeed'
    cluster.revive(0)
    await time.advance(500)
    expect(node.hellos).toHaveLength(2)
    node.received.length = 0
    const own = keys.find((key) => cluster.primaryOf(key) === node) as string
    const other = keys.find((key) => cluster.primaryOf(key) !== node) as string
    return { ...bench, node, own, other }
  }

  it("calls for the node's former keys are not sent, and fail with NO_ROLE at their timeout", async () => {
    const { cache, run, failure, node, own, other, time } = await restarted()
    const before = time.monotonicMs()
    const calls = [cache.get(own), cache.set(own, 1), cache.increment(own), cache.mget(keys), cache.keys()]
    for (const error of await Promise.all(calls.map(failure)))
      expect(error).toMatchObject({ code: 'NO_ROLE', node: 'node-1' })
    expect(time.monotonicMs() - before).toBeLessThan(2_010)
    expect(node.received).toHaveLength(0)
    expect(await run(cache.get(other))).toBe(other)
    const outcomes = await run(resultsOfMset(cache.mset({ [own]: 1, [other]: other })))
    expect(outcomes.get(own)).toMatchObject({ code: 'NO_ROLE', retryable: true })
    expect(outcomes.get(other)).toMatchObject({ sequence: expect.any(Number) })
  })

  it('is skipped by replica reads', async () => {
    const { cache, run, node } = await restarted()
    for (const read of ['replica', 'nearest'] as const) {
      for (let round = 0; round < 3; round++) expect(await run(cache.mget(keys, { read }))).toEqual(keys)
    }
    expect(node.received).toHaveLength(0)
  })

  it('gets requests again once a newer topology lists its new incarnation', async () => {
    const { cache, run, cluster, node, own, time } = await restarted()
    const { topology } = cluster
    cluster.topology = {
      ...topology,
      epoch: 2 as Epoch,
      nodes: topology.nodes.map((record, i) =>
        i === 0 ? { ...record, incarnation: 'feedfeedfeedfeed' as typeof record.incarnation } : record,
      ),
    }
    cluster.nodes[1]?.push(cluster.topology)
    await time.advance(5)
    await run(cache.set(own, 2))
    expect(node.received).toHaveLength(1)
  })

  it("the client reconnects without backoff once the topology lists the node's new incarnation", async () => {
    const { cache, run, cluster, time } = await openBench()
    const node = cluster.node(0)
    const own = keys.find((key) => cluster.primaryOf(key) === node) as string
    cluster.kill(0)
    // Waits until the backoff between connection attempts has grown to one or two seconds.
    await time.advance(10_000)
    node.incarnation = 'feedfeedfeedfeed'
    cluster.revive(0)
    const { topology } = cluster
    cluster.topology = {
      ...topology,
      epoch: 2 as Epoch,
      nodes: topology.nodes.map((record, i) =>
        i === 0 ? { ...record, incarnation: 'feedfeedfeedfeed' as typeof record.incarnation } : record,
      ),
    }
    cluster.nodes[1]?.push(cluster.topology)
    const before = time.monotonicMs()
    await time.advance(1)
    await run(cache.set(own, 2))
    expect(time.monotonicMs() - before).toBeLessThan(50)
  })

  it('the client stops resending refused calls to the node once it notices the restart', async () => {
    const { cache, cluster, failure, run, time } = await openBench()
    await run(cache.mset(keys.map((key) => [key, key] as const)))
    const node = cluster.node(0)
    const own = keys.filter((key) => cluster.primaryOf(key) === node)
    // Drops the responses, so that the next calls queue behind an unanswered frame and are later sent to the restarted
    // node.
    node.tamper = () => undefined
    void cache.get(own[0] as string).catch(() => {})
    await time.advance(60)
    const write = failure(cache.set(own[1] as string, 1))
    const read = failure(cache.get(own[2] as string))
    const before = time.monotonicMs()
    cluster.kill(0)
    node.incarnation = 'feedfeedfeedfeed'
    node.tamper = undefined
    cluster.revive(0)
    expect(await write).toMatchObject({ code: 'NO_ROLE', node: 'node-1' })
    expect(await read).toMatchObject({ code: 'NO_ROLE' })
    expect(time.monotonicMs() - before).toBeLessThan(2_100)
    expect(node.received.filter((op) => op.opcode === Opcode.set && op.key === own[1])).toHaveLength(2)
  })

  it('calls wait until the node has learned the topology', async () => {
    const { cache, run, cluster, time } = await openBench({}, { nodes: 1 })
    const node = singleNodeOf(cluster.nodes)
    node.notReady = true
    node.incarnation = 'feedfeedfeedfeed'
    node.behave = () => 'NOT_READY'
    for (const stream of node.streams) stream.close(true)
    await time.advance(100)
    const write = cache.set('k', 1)
    await time.advance(100)
    const [record] = cluster.topology.nodes
    if (record === undefined) throw new Error('no record')
    cluster.topology = {
      ...cluster.topology,
      epoch: 2 as Epoch,
      nodes: [{ ...record, incarnation: 'feedfeedfeedfeed' as typeof record.incarnation }],
    }
    node.behave = undefined
    node.push(cluster.topology)
    await run(write)
  })
})

describe('replica reads', () => {
  it('a queued read goes to another replica if the chosen replica dies', async () => {
    const { cache, cluster, run, time } = await openBench()
    await run(cache.set('k', 'v'))
    const primary = cluster.primaryOf('k')
    const replicas = cluster.nodes.filter((node) => node !== primary)
    for (const node of replicas) node.tamper = () => undefined
    const gates = [0, 1].map(() => cache.get('k', { read: 'replica' }))
    await time.advance(1)
    const queued = [0, 1].map(() => cache.get('k', { read: 'replica' }))
    const [dead, alive] = replicas
    if (dead === undefined || alive === undefined) throw new Error('two replicas')
    for (const node of replicas) node.tamper = undefined
    cluster.kill(cluster.nodes.indexOf(dead))
    for (const stream of alive.streams) stream.close(true)
    expect(await run(Promise.all([...gates, ...queued]))).toEqual(['v', 'v', 'v', 'v'])
  })
})

describe('connecting', () => {
  it('waits for a cluster that is still starting', async () => {
    const bench = makeBench()
    for (const node of bench.cluster.nodes) node.notReady = true
    bench.time.after(1_000, () => {
      for (const node of bench.cluster.nodes) {
        node.notReady = false
        node.push(bench.cluster.topology)
      }
    })
    const cache = await bench.connect()
    await bench.run(cache.set('a', 1))
  })

  it('fails with an error that says whether the nodes are unreachable or still starting', async () => {
    const bench = makeBench()
    bench.cluster.kill(0)
    const error = await bench.connect({ connectTimeout: '1s' }).catch((reason: unknown) => reason)
    expect(error).toMatchObject({ code: 'UNAVAILABLE' })
    expect((error as CacheError).message).toContain(bench.cluster.addresses[0])
    const starting = makeBench()
    for (const node of starting.cluster.nodes) node.notReady = true
    expect(await starting.connect({ connectTimeout: '1s' }).catch((reason: unknown) => reason)).toMatchObject(
      { code: 'NOT_READY' },
    )
  })

  it('uses whichever of several addresses answers', async () => {
    const bench = makeBench()
    bench.cluster.kill(0)
    const cache = await bench.connect({ nodes: bench.cluster.addresses })
    const alive = Array.from({ length: 50 }, (_, i) => `x${i}`).find(
      (name) => bench.cluster.primaryOf(name) !== bench.cluster.nodes[0],
    )
    await bench.run(cache.set(alive as string, 1))
  })

  it('refuses a recreated cluster if `newCluster` is "refuse"', async () => {
    const { cache, run, failure, cluster, time } = await openBench({ newCluster: 'refuse' }, { nodes: 1 })
    await run(cache.set('k', 1))
    cluster.topology = {
      ...cluster.topology,
      clusterId: 'ffeeddccbbaa99887766554433221100' as typeof cluster.topology.clusterId,
    }
    for (const stream of singleNodeOf(cluster.nodes).streams) stream.close(true)
    await time.advance(100)
    const error = (await failure(cache.get('k'))) as CacheError
    expect(error.code).toBe('WRONG_CLUSTER')
    expect(error).toBeInstanceOf(CacheError)
  })

  for (const epoch of [1, 2]) {
    it(`refuses a recreated cluster that sends its id only after the handshake (topology epoch ${epoch})`, async () => {
      const { cache, run, failure, cluster, time } = await openBench({ newCluster: 'refuse' }, { nodes: 1 })
      const node = singleNodeOf(cluster.nodes)
      await run(cache.set('k', 1))
      node.notReady = true
      for (const stream of node.streams) stream.close(true)
      await time.advance(100)
      expect(node.hellos).toHaveLength(2)
      const before = node.received.length
      cluster.topology = {
        ...cluster.topology,
        epoch: epoch as Epoch,
        clusterId: 'ffeeddccbbaa99887766554433221100' as typeof cluster.topology.clusterId,
      }
      node.push(cluster.topology)
      await time.advance(100)
      expect(await failure(cache.get('k'))).toMatchObject({ code: 'WRONG_CLUSTER', node: 'node-1' })
      expect(node.received).toHaveLength(before)
    })
  }

  it('gives the streams of one session increasing numbers', async () => {
    const { cluster, time } = await openBench({}, { nodes: 1 })
    const node = singleNodeOf(cluster.nodes)
    for (let i = 0; i < 3; i++) {
      await time.advance(3_000)
      for (const stream of node.streams) stream.close(true)
    }
    await time.advance(3_000)
    const numbers = node.hellos.map((hello) => hello.streamNumber)
    expect(numbers).toEqual([1, 2, 3, 4])
    expect(new Set(node.hellos.map((hello) => hello.session)).size).toBe(1)
  })

  it('backs off between attempts, up to 2 s', async () => {
    const { cluster, network, time } = await openBench({}, { nodes: 1 })
    const attempts: number[] = []
    cluster.kill(0)
    network.listen(cluster.addresses[0] as string, (_service, stream) => {
      attempts.push(time.monotonicMs())
      stream.close(true)
      return { frame: () => {}, drained: () => {}, closed: () => {} }
    })
    await time.advance(20_000)
    const gaps = attempts.slice(1).map((at, i) => at - (attempts[i] as number))
    expect(gaps[0]).toBeLessThanOrEqual(50)
    for (const gap of gaps) expect(gap).toBeLessThanOrEqual(2_001)
    expect(attempts.length).toBeLessThan(30)
  })

  it("stops using a stream after the node's GOAWAY, and opens a new stream", async () => {
    const { cache, run, cluster, time } = await openBench({}, { nodes: 1 })
    const node = singleNodeOf(cluster.nodes)
    node.goAway()
    await time.advance(1)
    expect(await run(cache.get('k'))).toBeUndefined()
    expect(node.hellos).toHaveLength(2)
  })
})

describe('closing', () => {
  it('rejects pending and later calls, and leaves no timer running', async () => {
    const { cache, run, failure, cluster, time } = await openBench()
    for (const node of cluster.nodes) node.behave = () => 'hold'
    const read = cache.get('a').catch((error: unknown) => error)
    const write = cache.set('b', 1).catch((error: unknown) => error)
    const held = cache.set('a', 1).catch((error: unknown) => error)
    await time.advance(5)
    await run(cache.close())
    expect(await held).toMatchObject({ code: 'CLOSED' })
    expect(await read).toMatchObject({ code: 'CLOSED' })
    expect(await write).toMatchObject({ code: 'OUTCOME_UNKNOWN' })
    expect(await failure(cache.get('a'))).toMatchObject({ code: 'CLOSED' })
    await run(cache.close())
    await time.advance(10)
    expect(time.pending).toBe(0)
  })
})

/** Returns the next topology, in which the first of two nodes has failed and the second node is the primary. */
function failedOver(topology: Topology): Topology {
  return {
    ...topology,
    epoch: (topology.epoch + 1) as Epoch,
    nodes: topology.nodes.map((node, i) => (i === 0 ? { ...node, state: 'failed' } : node)),
    partitions: topology.partitions.map((partition) => ({
      ...partition,
      partitionEpoch: (partition.partitionEpoch + 1) as PartitionEpoch,
      primary: 1,
      inSync: [1],
    })),
  }
}
