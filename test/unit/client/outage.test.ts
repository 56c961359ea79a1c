/** Tests how calls behave while no node answers. The tests run on virtual time. */

import { describe, expect, it } from 'vitest'
import type { CacheError } from '../../../src/kernel/errors.ts'
import { type Bench, openBench } from '../../support/clients/client-on-loopback.ts'
import { rejectionOf } from '../../support/clients/failures.ts'

/** Runs a call, and returns its duration and either `'ok'` or its error. */
async function timed(bench: Bench, make: () => Promise<unknown>): Promise<{ ms: number; ended: unknown }> {
  const startedMs = bench.time.monotonicMs()
  const ended = await bench.run(
    make().then(
      () => 'ok',
      (error: unknown) => error,
    ),
  )
  return { ms: bench.time.monotonicMs() - startedMs, ended }
}

const KEYS = Array.from({ length: 30 }, (_, i) => `k${i}`)

describe('a cluster that has been unreachable for longer than the call timeout', () => {
  const ways: readonly [string, (bench: Bench) => void, (bench: Bench) => void][] = [
    [
      'because the nodes were killed',
      ({ cluster }) => cluster.nodes.forEach((_, i) => void cluster.kill(i)),
      ({ cluster }) => cluster.nodes.forEach((_, i) => void cluster.revive(i)),
    ],
    [
      'because the nodes hang',
      ({ cluster }) => {
        for (const node of cluster.nodes) node.silent = true
      },
      ({ cluster }) => {
        for (const node of cluster.nodes) node.silent = false
      },
    ],
  ]

  describe.each(ways)('%s', (_way, stop, start) => {
    it.each([1, 3])(
      'calls to a cluster of %i nodes fail at once, and succeed again when the nodes are back',
      async (nodes) => {
        const bench = await openBench({}, { nodes })
        const { cache, cluster, time } = bench
        await bench.run(cache.set('k', 1))
        stop(bench)
        const first = await timed(bench, () => cache.get('k'))
        expect(first.ended).toMatchObject({ code: expect.stringMatching(/^(TIMEOUT|UNAVAILABLE)$/) })
        expect(first.ms).toBeGreaterThan(1_850)
        expect(first.ms).toBeLessThan(2_050)
        // Makes a second call, which gives the client time to notice that all nodes are down. The first call contacted
        // only the key's primary.
        await timed(bench, () => cache.get('k'))
        expect(time.monotonicMs()).toBeLessThan(3_000)
        for (const make of [
          () => cache.get('k'),
          () => cache.set('k', 2),
          () => cache.mget(KEYS),
          () => cache.mdelete(KEYS),
          () => cache.increment('n'),
          () => cache.keys(),
          () => cache.clear(),
          () => cache.stats(),
          () => cache.set('large', Buffer.alloc(100_000)),
          () => cache.atomic().set('k', 1).execute(),
        ]) {
          const { ms, ended } = await timed(bench, make)
          expect(ended).toMatchObject({ code: 'UNAVAILABLE', retryable: true, outcome: 'none' })
          expect(ms).toBe(0)
        }
        expect(await bench.run(cache.get('k', { fallback: 7 }))).toBe(7)
        const error = (await bench.failure(cache.get('k'))) as CacheError
        expect(error.message).toMatch(/^no node has answered since 2024-01-01T00:00:0\d/)
        for (const address of cluster.addresses) expect(error.message).toContain(address)
        expect(error.message).toContain('check that the nodes run')

        start(bench)
        await time.advance(3_500)
        expect(await bench.run(cache.get('k'))).toBe(1)
        expect(await bench.run(cache.mget(KEYS))).toHaveLength(KEYS.length)
        expect(cache.status).toBe('connected')
      },
    )
  })

  it('calls trigger attempts to reconnect, at most every half second', async () => {
    const bench = await openBench({}, { nodes: 1 })
    const { cache, cluster, time } = bench
    cluster.kill(0)
    await time.advance(30_000)
    expect(cache.status).toBe('disconnected')
    cluster.revive(0)
    let refused = 0
    while ((await timed(bench, () => cache.get('k'))).ended !== 'ok') {
      refused++
      await time.advance(10)
    }
    expect(refused).toBeGreaterThan(0)
    expect(refused).toBeLessThanOrEqual(51)
  })

  it('calls fail at once despite rounding errors in fractional clock readings', async () => {
    const bench = await openBench({}, { nodes: 1 })
    const { cache, cluster, time } = bench
    cluster.kill(0)
    await time.advance(4_000.1)
    expect(cache.status).toBe('disconnected')
    // The calls must fail at once despite floating-point rounding. This loop therefore takes the clock past several
    // powers of two, where sums of fractional times can be rounded.
    while (time.monotonicMs() < 17_000) {
      const { ms, ended } = await timed(bench, () => cache.get('k'))
      expect({ ms, ended }).toMatchObject({ ms: 0, ended: { code: 'UNAVAILABLE' } })
      await time.advance(33.3)
    }
  })

  it('a call with a longer custom timeout waits for the cluster to return', async () => {
    const bench = await openBench({}, { nodes: 2 })
    const { cache, cluster, time } = bench
    for (const i of [0, 1]) cluster.kill(i)
    const early = cache.set('early', 1, { timeout: '10s' })
    await time.advance(3_000)
    const late = cache.set('late', 1, { timeout: '10s' })
    const { ms, ended } = await timed(bench, () => cache.get('k', { timeout: 5_000 }))
    expect(ended).toMatchObject({ code: 'UNAVAILABLE' })
    expect(ms).toBeGreaterThan(4_800)
    for (const i of [0, 1]) cluster.revive(i)
    expect(await bench.run(late)).toMatchObject({ sequence: expect.any(Number) })
    expect(await bench.run(early)).toMatchObject({ sequence: expect.any(Number) })
  })

  it('the client reports "connected" only once the topology lists the restarted nodes', async () => {
    const bench = await openBench({}, { nodes: 2 })
    const { cache, cluster, time } = bench
    for (const i of [0, 1]) cluster.kill(i)
    await time.advance(20_000)
    for (const node of cluster.nodes) node.incarnation = `${node.index}`.repeat(16)
    for (const i of [0, 1]) cluster.revive(i)
    await time.advance(3_000)
    expect(cache.status).toBe('disconnected')
    const { ms, ended } = await timed(bench, () => cache.get('k'))
    expect(ended).toMatchObject({ code: 'NOT_READY', message: expect.stringContaining('no role') })
    expect(ms).toBe(0)
    const waiting = cache.mset(
      KEYS.map((key) => [key, 1] as const),
      { timeout: '10s' },
    )
    const nodes = cluster.topology.nodes.map((record, i) => ({
      ...record,
      incarnation: cluster.nodes[i]?.incarnation as typeof record.incarnation,
    }))
    cluster.topology = { ...cluster.topology, epoch: 2 as typeof cluster.topology.epoch, nodes }
    // The first node returns one second before the second node. Calls to the second node's keys wait for that node.
    cluster.nodes[0]?.push(cluster.topology)
    await time.advance(1)
    expect(cache.status).toBe('connected')
    const late = Promise.all(KEYS.map((key) => cache.get(key)))
    await time.advance(1_000)
    cluster.nodes[1]?.push(cluster.topology)
    await bench.run(late)
    expect([...(await bench.run(waiting)).values()].filter((result) => result instanceof Error)).toEqual([])
    expect(cache.status).toBe('connected')
  })

  it('calls to a recreated cluster fail at once with WRONG_CLUSTER if `newCluster` is "refuse"', async () => {
    const bench = await openBench({ newCluster: 'refuse' }, { nodes: 2 })
    const { cache, cluster, time } = bench
    for (const i of [0, 1]) cluster.kill(i)
    await time.advance(3_000)
    const clusterId = 'f'.repeat(32) as typeof cluster.topology.clusterId
    cluster.topology = { ...cluster.topology, clusterId }
    for (const i of [0, 1]) cluster.revive(i)
    await time.advance(3_000)
    const { ms, ended } = await timed(bench, () => cache.get('k'))
    expect(ended).toMatchObject({ code: 'WRONG_CLUSTER', retryable: false })
    expect(ms).toBe(0)
    expect(cache.status).toBe('disconnected')
  })

  it('a sent write fails with OUTCOME_UNKNOWN, and an unsent write fails with the outcome "none"', async () => {
    const bench = await openBench({}, { nodes: 1 })
    const { cache, cluster, time } = bench
    const node = cluster.node(0)
    node.silent = true
    const sent = rejectionOf(cache.set('sent', 1))
    // Waits until the response is overdue, so that the client holds back the next write.
    await time.advance(100)
    const queued = rejectionOf(cache.set('queued', 1))
    expect(await bench.run(sent)).toMatchObject({ code: 'OUTCOME_UNKNOWN' })
    expect(await bench.run(queued)).toMatchObject({ outcome: 'none' })
    expect(node.received.map((op) => op.key)).toEqual(['sent'])
  })

  it('a loop of calls that fail at once does not block the event loop', async () => {
    const bench = await openBench({}, { nodes: 1 })
    const { cache, cluster, time } = bench
    cluster.kill(0)
    await time.advance(3_000)
    let refused = 0
    const waiting = (async (): Promise<void> => {
      while (cache.status === 'disconnected')
        if ((await cache.get('k', { fallback: 'none' })) === 'none') refused++
    })()
    await time.advance(5)
    expect(refused).toBeGreaterThan(1_000)
    await cache.close()
    await bench.run(waiting)
  })
})

describe('a client that can still reach at least one node', () => {
  it('reports "degraded" if one node is dead, while calls to that node wait for a failover', async () => {
    const bench = await openBench()
    const { cache, cluster, time } = bench
    await bench.run(cache.mset(KEYS.map((key) => [key, key] as const)))
    cluster.kill(0)
    await time.advance(5_000)
    expect(cache.status).toBe('degraded')
    const own = KEYS.find((key) => cluster.primaryOf(key) === cluster.nodes[0]) as string
    const other = KEYS.find((key) => cluster.primaryOf(key) !== cluster.nodes[0]) as string
    const { ms } = await timed(bench, () => cache.get(own))
    expect(ms).toBeGreaterThan(1_850)
    expect(await timed(bench, () => cache.get(other))).toEqual({ ms: 0, ended: 'ok' })
  })

  it("fails a call at once if the key's primary has been down for 10 s", async () => {
    const bench = await openBench({}, { nodes: 2 })
    const { cache, cluster, time } = bench
    await bench.run(cache.mset(KEYS.map((key) => [key, key] as const)))
    const own = KEYS.find((key) => cluster.primaryOf(key) === cluster.nodes[0]) as string
    const other = KEYS.find((key) => cluster.primaryOf(key) !== cluster.nodes[0]) as string
    cluster.kill(0)
    await time.advance(11_000)
    for (const make of [
      () => cache.get(own),
      () => cache.mget(KEYS),
      () => cache.set(own, 1),
      () => cache.set(own, Buffer.alloc(100_000)),
      () => cache.keys(),
    ]) {
      const { ms, ended } = await timed(bench, make)
      expect(ended).toMatchObject({ code: 'UNAVAILABLE', node: 'node-1', outcome: 'none' })
      expect(ms).toBe(0)
    }
    expect(await timed(bench, () => cache.get(other))).toEqual({ ms: 0, ended: 'ok' })
    expect((await timed(bench, () => cache.get(own, { timeout: 3_000 }))).ms).toBeGreaterThan(2_800)
    cluster.revive(0)
    await time.advance(2_500)
    expect(await bench.run(cache.get(own))).toBe(own)
    // After a new crash, calls wait for the node again instead of failing at once.
    cluster.kill(0)
    const waiting = cache.get(own)
    await time.advance(1_000)
    cluster.revive(0)
    expect(await bench.run(waiting)).toBe(own)
  })

  it("fails a call at once if the key's primary has been answering UNAVAILABLE for 10 s", async () => {
    const bench = await openBench({}, { nodes: 2 })
    const { cache, cluster, time } = bench
    const node = cluster.node(0)
    const own = KEYS.find((key) => cluster.primaryOf(key) === node) as string
    node.behave = () => 'UNAVAILABLE'
    for (let round = 0; round < 4; round++) {
      expect((await timed(bench, () => cache.get(own))).ms).toBeGreaterThan(1_850)
      await time.advance(1_000)
    }
    for (const make of [() => cache.get(own), () => cache.set(own, 1), () => cache.mget(KEYS)]) {
      const { ms, ended } = await timed(bench, make)
      expect(ended).toMatchObject({ code: 'UNAVAILABLE', node: 'node-1', outcome: 'none' })
      expect(ms).toBe(0)
      await time.advance(20_000)
    }
    expect((await timed(bench, () => cache.get(own, { timeout: 3_000 }))).ms).toBeGreaterThan(2_800)
    node.behave = undefined
    expect(await timed(bench, () => cache.get(own))).toEqual({ ms: 0, ended: 'ok' })
    // A refusal a minute later counts as a new outage, so the call is retried until its timeout.
    await time.advance(61_000)
    node.behave = () => 'UNAVAILABLE'
    expect((await timed(bench, () => cache.get(own))).ms).toBeGreaterThan(1_850)
  })

  it("fails a call at once if the key's partition has had no primary for 10 s", async () => {
    const bench = await openBench({}, { nodes: 2 })
    const { cache, cluster, time } = bench
    const own = KEYS.find((key) => cluster.primaryOf(key) === cluster.nodes[0]) as string
    const nodes = cluster.topology.nodes.map((record, i) =>
      i === 0 ? { ...record, state: 'gone' as const } : record,
    )
    cluster.topology = { ...cluster.topology, epoch: 2 as typeof cluster.topology.epoch, nodes }
    cluster.nodes[1]?.push(cluster.topology)
    await time.advance(1_000)
    expect((await timed(bench, () => cache.get(own))).ms).toBeGreaterThan(1_850)
    await time.advance(10_000)
    const { ms, ended } = await timed(bench, () => cache.get(own))
    expect(ended).toMatchObject({ code: 'NO_ROLE' })
    expect(ms).toBe(0)
  })

  it('does not report "disconnected" if the only node that it uses hangs', async () => {
    const bench = await openBench()
    const { cache, cluster } = bench
    const node = cluster.primaryOf('k')
    node.silent = true
    for (let round = 0; round < 5; round++) {
      const { ms } = await timed(bench, () => cache.get('k'))
      expect(ms).toBeGreaterThan(1_850)
      expect(cache.status).not.toBe('disconnected')
    }
    expect(cache.status).toBe('degraded')
  })

  it('stays connected while idle, without any running timer', async () => {
    const bench = await openBench()
    const { cache, time } = bench
    await bench.run(cache.get('k'))
    await time.advance(10_000)
    expect(time.pending).toBe(0)
    await time.advance(3_600_000)
    expect(cache.status).toBe('connected')
    expect(await timed(bench, () => cache.get('k'))).toEqual({ ms: 0, ended: 'ok' })
  })

  it('sends no empty probe frames while it is busy', async () => {
    const bench = await openBench()
    const { cache, cluster, time } = bench
    for (let i = 0; i < 500; i++) {
      await bench.run(cache.get('k'))
      await time.advance(10)
    }
    expect(cluster.nodes.flatMap((node) => node.frames).filter((count) => count === 0)).toEqual([])
  })
})
