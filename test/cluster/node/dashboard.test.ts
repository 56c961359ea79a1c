import { describe, expect, it } from 'vitest'
import { findingIfAny } from '../../../src/control/rebalance/findings.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { Availability } from '../../../src/node/admin/availability.ts'
import { ClusterViews } from '../../../src/node/dashboard/cluster-views.ts'
import { diagnose, type Symptoms } from '../../../src/node/dashboard/diagnosis.ts'
import { listKeys } from '../../../src/node/dashboard/key-listing.ts'
import {
  LoadHistory,
  type RegionCounts,
  sumLoads,
  unpackLoad,
} from '../../../src/node/dashboard/load-history.ts'
import { SharedAnswers } from '../../../src/node/dashboard/shared-answers.ts'
import type { NodeCore } from '../../../src/node/node-core.ts'
import { ANYONE } from '../../../src/security/identity.ts'
import type { TestNode } from '../../../src/testing/test-cluster.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { callText } from '../../../src/wire/operation-names.ts'
import { HISTORY_STEPS, type NodeRow, STEP_MS } from '../../../src/wire/services/dashboard.ts'
import { apiOf } from '../../harness/admin-on-cluster.ts'
import { openOwnCluster } from '../../support/clients/client-on-cluster.ts'

describe('the load history of a node', () => {
  const counts = (hits: number, latencies: RegionCounts['latencies'] = []) =>
    new Map([['pages', { ...unpackLoad([hits]), latencies }]])
  const hitsOf = (history: LoadHistory, afterMs = 0) =>
    history.stepsAfter(afterMs, ['pages']).loads[0]?.map(([hits]) => hits)

  it('keeps one hour of samples, and returns only the samples after a given time', () => {
    const history = new LoadHistory(0)
    for (let step = 1, hits = 0; step <= 1000; step++) {
      hits += 5 * step
      history.record(step * STEP_MS, counts(hits))
    }
    expect(hitsOf(history)).toEqual(Array.from({ length: HISTORY_STEPS }, (_, at) => 281 + at))
    expect(hitsOf(history, 998 * STEP_MS)).toEqual([999, 1000])
    expect(hitsOf(history, 2000 * STEP_MS)).toEqual([])
  })

  it('spreads counts over the intervals missed during a stall, and starts over when the clock is set back', () => {
    const history = new LoadHistory(10 * STEP_MS)
    history.record(13 * STEP_MS, counts(150))
    expect(hitsOf(history)).toEqual([10, 10, 10])
    history.record(2 * STEP_MS, counts(200))
    history.record(3 * STEP_MS, counts(300))
    expect(hitsOf(history)).toEqual([20])
  })

  it('sums load figures, except that it takes the highest p99', () => {
    const load = unpackLoad([1, 2, 3, 4, 5, 6, 7])
    expect(sumLoads([load, { ...load, p99Ms: 1 }])).toEqual(unpackLoad([2, 4, 6, 8, 5, 12, 14]))
  })

  it('computes the p99 from the calls of the latest interval only', () => {
    const history = new LoadHistory(0)
    const buckets = (fast: number, all: number) => [
      [1, fast] as const,
      [11, all] as const,
      [Infinity, all] as const,
    ]
    history.record(STEP_MS, counts(0, buckets(10_000, 10_000)))
    history.record(2 * STEP_MS, counts(0, buckets(10_090, 10_100)))
    expect(history.newest('pages').p99Ms).toBe(10)
  })
})

describe("the dashboard's cache of node answers", () => {
  it('fetches an answer once for all viewers, and again after the answer expires', async () => {
    const time = new VirtualTime()
    const shared = new SharedAnswers({ clock: time, scheduler: time })
    let calls = 0
    const get = () => shared.get('q', 500, async () => ++calls)
    expect(await time.until(Promise.all([get(), get()]))).toEqual([{ reply: 1 }, { reply: 1 }])
    await time.advance(500)
    expect(await time.until(get())).toEqual({ reply: 2 })
  })

  it('makes only the first poll wait for a hanging node', async () => {
    const time = new VirtualTime()
    const shared = new SharedAnswers({ clock: time, scheduler: time })
    const hang = () => sleep(time, 1500).then(() => Promise.reject(new CacheError('TIMEOUT', 'no answer')))
    const seen: unknown[] = []
    for (let poll = 0; poll < 4; poll++) {
      const askedMs = time.monotonicMs()
      const { error } = await time.until(shared.get('q', 500, hang))
      seen.push([time.monotonicMs() - askedMs, error?.code])
      await time.advance(1000)
    }
    expect(seen).toEqual([
      [400, undefined],
      [0, undefined],
      [0, 'TIMEOUT'],
      [0, 'TIMEOUT'],
    ])
  })
})

describe('the key list of the dashboard', () => {
  it('lists each matching key on exactly one page, and treats special characters in the prefix literally', async () => {
    const { cache, run, time } = await openOwnCluster({}, { nodes: 1 })
    const wanted = Array.from({ length: 350 }, (_, i) => `a?[\\:${i}`)
    await run(cache.mset([...wanted, 'ab[\\:1', 'b'].map((key) => [key, 1] as const)))
    const pages = [await run(listKeys(cache, time, 'a?[\\', ''))]
    for (let next = pages[0]?.next; next !== undefined; next = pages.at(-1)?.next)
      pages.push(await run(listKeys(cache, time, 'a?[\\', next.cursor)))
    expect(pages.length).toBeGreaterThan(2)
    expect(pages.flatMap(({ keys }) => keys).sort()).toEqual(wanted.sort())
  })

  it('treats a search text with an asterisk as a pattern', async () => {
    const { cache, run, time } = await openOwnCluster({}, { nodes: 1 })
    await run(cache.mset(['category:1', 'product:2', 'product:23'].map((key) => [key, 1] as const)))
    expect((await run(listKeys(cache, time, 'category:*', ''))).keys).toEqual(['category:1'])
    expect((await run(listKeys(cache, time, '*:2', ''))).keys).toEqual(['product:2'])
  })

  it('interrupts a long search and returns a cursor that finds the remaining keys', async () => {
    const network = { latencyMinMs: 100, latencyMaxMs: 100, slowShare: 0 }
    const { cache, run, time } = await openOwnCluster(
      {},
      { nodes: 1, network, node: { partitionCount: 256 } },
    )
    const wanted = Array.from({ length: 40 }, (_, i) => `k${i}`)
    await run(cache.mset(wanted.map((key) => [key, 1] as const)))
    const first = await run(listKeys(cache, time, 'k', ''))
    expect(first.next?.share).toBeGreaterThan(0)
    const rest = await run(cache.keys('k*', { cursor: first.next?.cursor ?? '' }))
    expect([...first.keys, ...rest].sort()).toEqual(wanted.sort())
  })
})

describe('the problem diagnosis of the dashboard', () => {
  const node = (nodeId: string, more: Partial<NodeRow> = {}): NodeRow => ({
    ...{
      nodeId,
      incarnation: '',
      address: '',
      zone: '',
      state: 'active',
      liveness: 'alive',
      drained: false,
      voter: true,
    },
    ...{
      weight: 1,
      primaries: 1,
      backups: 2,
      learners: 0,
      incomplete: 0,
      blocked: 0,
      silence: undefined,
      url: undefined,
      version: undefined,
    },
    load: { perSecond: 1000, memoryBytes: 1, limitBytes: 2, pauseMs: 3, snapshot: undefined },
    ...more,
  })
  const problemsOf = (symptoms: Partial<Symptoms>) =>
    diagnose({
      nodes: ['a', 'b', 'c'].map((id) => node(id)),
      isAllServed: true,
      regions: [],
      stopped: [],
      canDrain: () => true,
      findings: [],
      hot: [],
      big: [],
      alerts: [],
      reported: [],
      ...symptoms,
    })
  const key = { region: 'pages', key: 'k', hidden: false, nodeId: 'b' }
  const hot = (perSecond: number, near = 0, writes = 0) =>
    problemsOf({
      hot: [
        {
          ...key,
          client: 'web',
          perMinute: perSecond * 60,
          nearHitsPerMinute: near * 60,
          writesPerMinute: writes * 60,
        },
      ],
    })

  it('detects a lost majority by counting the voters that answer, regardless of topology and gossip', async () => {
    const { cluster } = await openOwnCluster({}, { nodes: 3 })
    const control = cluster.nodes[0]?.core?.admin
    const topology = control?.topology()
    if (control === undefined || topology === undefined) throw new Error('the node is down')
    const { findings } = new Availability(control, topology, 'node-1', new Set(['node-2', 'node-3']))
    const nodes = [
      node('node-1'),
      node('node-2', { silence: 'stalled' }),
      node('node-3', { silence: 'unreachable' }),
    ]
    expect(problemsOf({ nodes, findings }).filter(({ severity }) => severity !== 'info')).toMatchObject([
      {
        severity: 'critical',
        title: expect.stringMatching(/^node-1 reaches no majority .*missing: node-2, node-3/),
        commands: ['start --node node-2', 'start --node node-3', 'cluster recover --force --dry-run'].map(
          (command) => `ringcache ${command}`,
        ),
      },
      { title: 'node-3 is down', commands: [] },
      { title: 'node-2 is stalled', commands: [] },
    ])
  })

  it('reports a failed node as unreachable if it refuses connections, even if it is not proven dead', async () => {
    const { cluster, run, time } = await openOwnCluster({}, { nodes: 3 })
    const [viewer, witness, dead] = cluster.nodes as [TestNode, TestNode, TestNode]
    const core = viewer.core as NodeCore
    const release = cluster.network.hold(({ from, to }) => [from, to].includes(dead.nodeId))
    await cluster.waitFor(() => core.control.topology?.nodes[2]?.state === 'failed', 30_000)
    for (const node of [witness, dead]) cluster.killNode(node)
    release()
    await time.advance(10_000)
    expect(core.control.isProvenDead(2)).toBe(false)
    const views = new ClusterViews(core, apiOf(core), async () => [])
    const { nodes } = await run(views.overview({ identity: ANYONE, address: '' }))
    expect(nodes.find(({ nodeId }) => nodeId === dead.nodeId)).toMatchObject({
      state: 'failed',
      silence: 'unreachable',
    })
  })

  it('reports missing replicas only once, and merges that report into any report of a down node', () => {
    const findings = [
      ...findingIfAny('partitions-single', 2, '2 partitions have one copy'),
      ...findingIfAny('partitions-incomplete', 2, '2 partitions lack copies'),
      ...findingIfAny('nodes-failed', 1, 'failed: c'),
      ...findingIfAny('memory-uneven', 1, 'b uses most', 'lower its `weight`', ['ringcache node list']),
    ]
    const note = { title: 'b uses most', advice: 'Lower its weight.', commands: ['ringcache node list'] }
    expect(problemsOf({ findings })).toMatchObject([
      { title: '2 partitions have one copy' },
      { title: 'Failed: c' },
      note,
    ])
    expect(problemsOf({ findings, nodes: [node('b'), node('c', { silence: 'unreachable' })] })).toMatchObject(
      [{ title: 'c is down', advice: expect.stringMatching(/ 2 partitions have one copy\.$/) }, note],
    )
  })

  it('says first that all partitions are still served when a down node causes no outage', () => {
    const nodes = [node('a'), node('b'), node('c', { silence: 'unreachable' })]
    expect(problemsOf({ nodes })[0]?.advice).toMatch(/^The other nodes serve every partition/)
    expect(problemsOf({ nodes, isAllServed: false })[0]?.advice).toMatch(/^Start the process/)
  })

  it.each([
    ['unreachable', 'ab', ['ringcache start --node x']],
    ['unreachable', 'abc', ['ringcache start --node x', 'ringcache node remove x']],
    ['stalled', 'abc', ['ringcache node info x']],
  ] as const)(
    'suggests suitable commands for a node that is %s (healthy nodes: %s)',
    (silence, others, commands) => {
      const nodes = [...[...others].map((id) => node(id)), node('x', { silence })]
      expect(problemsOf({ nodes })[0]?.commands).toEqual(commands)
    },
  )

  it('suggests draining a node only if the other nodes can take over its partition copies', () => {
    const load = { perSecond: 0, memoryBytes: 1, limitBytes: 2, pauseMs: 900, snapshot: undefined }
    const commands = (canDrain: boolean) =>
      problemsOf({ nodes: [node('a', { load })], canDrain: () => canDrain })[0]?.commands
    expect(commands(true)).toEqual(['ringcache slow', 'ringcache node drain a'])
    expect(commands(false)).toEqual(['ringcache slow'])
  })

  it('reports a region in which more than a few calls fail', () => {
    const titles = (hits: number, errors: number) =>
      problemsOf({ regions: [{ name: 'pages', load: { ...unpackLoad([hits]), errors } }] }).map(
        ({ title }) => title,
      )
    expect([titles(1000, 5), titles(0, 0.2), titles(0, 0)]).toEqual([[], [], []])
    expect(titles(60, 20)).toEqual(['25% of the calls in region pages fail'])
  })

  it('gives different advice for a hot key that is mostly read, mostly written, or served by near caches', () => {
    expect(hot(500)).toEqual([])
    expect(hot(1500)).toMatchObject([
      { severity: 'warning', advice: expect.stringMatching(/50% of all.*web.*nearCache: 'hot'/) },
    ])
    expect(hot(1500, 0, 1400)).toMatchObject([
      { severity: 'warning', advice: expect.stringContaining('several keys') },
    ])
    expect(hot(9000, 8990)).toMatchObject([{ severity: 'info', title: 'Hot key: k in region pages' }])
  })

  it('shell-quotes keys in suggested commands, and omits commands for hidden or unsafe keys', () => {
    const commandOf = (more: object) =>
      problemsOf({ big: [{ ...key, bytes: 2 ** 23, ...more }] })[0]?.commands[1]
    expect(commandOf({ key: "it's $HOME" })).toBe(`ringcache key delete 'it'\\''s $HOME' --region pages`)
    for (const more of [{ key: 'a\nb' }, { key: '--match=*' }, { key: '', hidden: true }])
      expect(commandOf(more)).toBeUndefined()
  })
})

it('a slow call is shown under the name of the client method that the application called', () => {
  expect(callText({ operation: 'fetch', error: '' })).toBe('getOrSet: read')
  expect(callText({ operation: 'fill', error: 'TIMEOUT' })).toBe('getOrSet: write (TIMEOUT)')
  expect(callText({ operation: 'get', error: '' })).toBe('get')
})
