/**
 * Tests how a node behaves when its snapshot disk fails. The node must keep serving, and no operation may wait forever.
 */

import { afterEach, describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { SnapshotOptions } from '../../../src/control/node-options.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { stopGracefully } from '../../../src/node/orderly-stop.ts'
import { idOfKey, manifestKey } from '../../../src/snapshot/layout.ts'
import type { SimulatedDisk } from '../../../src/testing/simulated-disk.ts'
import { createTestCluster, type TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'

interface Line {
  readonly node: string
  readonly message: string
  readonly fields: Readonly<Record<string, unknown>>
}

let cluster: TestCluster
let cache: Cache
let lines: Line[] = []

afterEach(() => cluster.close())

const SNAPSHOTS: SnapshotOptions = { intervalMs: 2000, onStop: true, keepFulls: 2, bytesPerSecond: 0 }

async function start(seed: number, snapshots: Partial<SnapshotOptions> = {}): Promise<void> {
  lines = []
  cluster = await createTestCluster({
    nodes: 3,
    seed,
    // The region keeps its entries after a crash, which shows what the snapshots hold.
    regions: [{ keepAfterLoss: true }],
    node: { snapshots: { ...SNAPSHOTS, ...snapshots } },
    log: (node) => {
      const keep = (message: string, fields: Readonly<Record<string, unknown>> = {}): void =>
        void lines.push({ node, message, fields })
      return { debug: () => {}, info: keep, warn: keep, error: keep }
    },
  })
  cache = await cluster.connect({ timeout: 5000 })
}

const random = new SeededRandom(1)
/** Random text for building values that cannot be compressed. */
const noise = Array.from({ length: 500_000 }, () => String.fromCharCode(32 + (random.uint32() % 95))).join('')
const text = (value: string, i: number): string => `${value} ${i} ${noise.slice(i * 1000, i * 1000 + 1500)}`

async function fill(value: string, keys = 200): Promise<void> {
  const done = Array.from({ length: keys }, (_, i) => cache.set(`key-${i}`, text(value, i)))
  await cluster.run(Promise.all(done))
}

/** Waits for `condition` in very small time steps, because the operations of a simulated disk are short. */
async function soon(condition: () => boolean): Promise<void> {
  for (let steps = 0; !condition(); steps++) {
    expect(steps).toBeLessThan(50_000)
    await cluster.time.advance(0.2)
  }
}

const diskOf = ({ snapshotDisk }: TestNode): SimulatedDisk => snapshotDisk as SimulatedDisk
const logLinesWith = (message: string): Line[] => lines.filter((line) => line.message === message)
const at = (index: number): TestNode => cluster.nodes[index] as TestNode
const statusOf = ({ core }: TestNode) => core?.status().snapshots

async function snapshot(node: TestNode): Promise<void> {
  const nowMs = cluster.time.wallMs()
  await cluster.waitFor(() => (statusOf(node)?.lastMs ?? 0) > nowMs, 20_000)
}

const eventsOf = ({ core }: TestNode, ...kinds: string[]) => core?.observer.events.list({ kinds }) ?? []

/** Returns the value of a metric of the node, or undefined if there is no such series. */
function metricValue(node: TestNode, name: string, labels: Readonly<Record<string, string>> = {}) {
  const family = node.core?.metrics().find((one) => one.name === name)
  return family?.samples.find((one) =>
    Object.entries(labels).every(([key, value]) => one.labels[key] === value),
  )?.value
}

const isServing = ({ core }: TestNode): boolean => core?.status().state === 'serving'

function idsOn(disk: SimulatedDisk): { valid: Set<string>; all: Set<string> } {
  const keys = disk.keys()
  const all = new Set(keys.map(idOfKey))
  return { all, valid: new Set([...all].filter((id) => keys.includes(manifestKey(id)))) }
}

async function writing(node: TestNode): Promise<void> {
  await cluster.waitFor(() => statusOf(node)?.isWriting === true, 10_000)
}

async function expectAllValues(value: string, keys = 200): Promise<void> {
  for (let i = 0; i < keys; i++) expect(await cluster.run(cache.get(`key-${i}`))).toBe(text(value, i))
}

describe('a hung snapshot disk', () => {
  it('the node still answers calls and can stop if the disk hangs during a snapshot', async () => {
    await start(1, { bytesPerSecond: 50_000 })
    await fill('a')
    await snapshot(at(0))
    await fill('b')
    await writing(at(0))
    diskOf(at(0)).hangs = true
    await fill('c')
    await expectAllValues('c')
    const begunMs = cluster.time.monotonicMs()
    await cluster.run(cluster.stopNode(at(0)), 30_000)
    expect(cluster.time.monotonicMs() - begunMs).toBeLessThan(8000)
    await expectAllValues('c')
  })

  it('the node rejoins in time without its snapshot if the disk hangs at startup', async () => {
    await start(2)
    await fill('a')
    await snapshot(at(2))
    cluster.killNode(at(2))
    diskOf(at(2)).hangs = true
    cluster.startNode(at(2))
    await cluster.waitFor(() => isServing(at(2)), 20_000)
    expect(logLinesWith('no snapshot can be made; the node serves on').map(({ node }) => node)).toEqual([
      'node-3',
    ])
    expect(eventsOf(at(2), 'snapshot')).toMatchObject([
      { kind: 'snapshot.failed', message: expect.stringContaining('timed out: check its disk') },
    ])
    expect(metricValue(at(2), 'ringcache_snapshot_last_failed')).toBe(1)
    await expectAllValues('a')
    diskOf(at(2)).hangs = false
    await snapshot(at(2))
    expect(eventsOf(at(2), 'snapshot').map(({ kind }) => kind)).toEqual([
      'snapshot.failed',
      'snapshot.recovered',
    ])
    expect(metricValue(at(2), 'ringcache_snapshot_last_failed')).toBe(0)
  })

  it('the node gives up loading its snapshots, and ignores data that the disk returns later', async () => {
    await start(3)
    await fill('old')
    // Write more data than the loader reads ahead, so that loading takes several disk reads.
    const long = Array.from({ length: 150 }, (_, i) =>
      cache.set(`long-${i}`, noise.slice(i * 3000, i * 3000 + 20_000)),
    )
    await cluster.run(Promise.all(long))
    await snapshot(at(2))
    cluster.killNode(at(2))
    await fill('new')
    cluster.startNode(at(2))
    await soon(() => statusOf(at(2))?.state === 'loading' && (at(2).core?.status().entries ?? 0) > 20)
    diskOf(at(2)).hangs = true
    await cluster.waitFor(() => isServing(at(2)), 25_000)
    diskOf(at(2)).hangs = false
    await cluster.waitFor(() => at(2).core?.status().backups !== 0, 30_000)
    await cluster.time.advance(5000)
    const digests = cluster.nodes.map(({ core }) =>
      Array.from({ length: 8 }, (_, p) => [...(core?.dataPlane?.engine.digest(p) ?? [])].join()),
    )
    expect(digests[2]).toEqual(digests[0])
    cluster.killNode(at(0))
    await expectAllValues('new')
  })
})

describe('a disk that is full', () => {
  it('the snapshot fails, and the node removes its partial data once there is space again', async () => {
    await start(4, { bytesPerSecond: 500_000 })
    await fill('a')
    await snapshot(at(0))
    await fill('b', 400)
    await writing(at(0))
    const disk = diskOf(at(0))
    await soon(() => idsOn(disk).all.size > idsOn(disk).valid.size)
    disk.full = true
    const failed = 'no snapshot can be made; the node serves on'
    await cluster.waitFor(() => logLinesWith(failed).length > 0, 10_000)
    expect(logLinesWith(failed)[0]?.fields['reason']).toMatch(/full/)
    expect(statusOf(at(0))?.failure).toMatch(/full/)
    expect(idsOn(disk).all.size).toBeGreaterThan(idsOn(disk).valid.size)
    await cluster.time.advance(10_000)
    expect(logLinesWith(failed).length).toBe(1)
    // The metric counts every failed attempt, but all attempts are merged into one event.
    const [event, ...others] = eventsOf(at(0), 'snapshot')
    expect(others).toEqual([])
    expect(event).toMatchObject({ kind: 'snapshot.failed', severity: 'error', nodeId: 'node-1' })
    expect(event?.message).toMatch(/full/)
    const attempts = metricValue(at(0), 'ringcache_snapshots_total', { result: 'failed' }) ?? 0
    expect(attempts).toBeGreaterThan(2)
    expect(event?.count).toBe(attempts)
    expect(event?.lastMs).toBeGreaterThan(event?.timeMs ?? 0)
    expect(metricValue(at(0), 'ringcache_snapshot_last_failed')).toBe(1)
    expect(eventsOf(at(1), 'snapshot')).toEqual([])
    await expectAllValues('b', 400)
    disk.full = false
    await snapshot(at(0))
    expect(eventsOf(at(0), 'snapshot').map(({ kind }) => kind)).toEqual([
      'snapshot.failed',
      'snapshot.recovered',
    ])
    expect(metricValue(at(0), 'ringcache_snapshot_last_failed')).toBe(0)
    expect(metricValue(at(0), 'ringcache_snapshot_last_timestamp_seconds')).toBe(
      (statusOf(at(0))?.lastMs ?? 0) / 1000,
    )
    expect(metricValue(at(0), 'ringcache_snapshot_last_entries')).toBe(400)
    expect(metricValue(at(0), 'ringcache_snapshot_last_bytes')).toBeGreaterThan(0)
    // Wait for the failed snapshot's partial data to be removed. This can take until the next snapshot interval,
    // because the snapshot above may have begun while the disk was still full.
    await cluster.waitFor(() => idsOn(disk).all.size === idsOn(disk).valid.size)
    expect(idsOn(disk).all).toEqual(idsOn(disk).valid)
    expect(statusOf(at(0))?.failure).toBeUndefined()
  })
})

describe('snapshot corruption', () => {
  it('a node writes a full snapshot next if it finds corrupt data while loading', async () => {
    await start(5)
    await fill('a')
    await snapshot(at(1))
    cluster.killNode(at(1))
    const disk = diskOf(at(1))
    const record = disk.keys().find((key) => key.endsWith('/00000000')) as string
    disk.damage(record, (value) => {
      value[value.length - 1] = (value.at(-1) ?? 0) ^ 1
      return value
    })
    cluster.startNode(at(1))
    await cluster.waitFor(() => isServing(at(1)), 30_000)
    expect(logLinesWith('loaded from snapshots')[0]?.fields['failed']).toBe(1)
    expect(eventsOf(at(1))).toMatchObject([
      { id: 1, kind: 'node.started' },
      { id: 2, kind: 'snapshot.unusable', details: { partitions: 1, code: 'DATA_LOSS' } },
    ])
    expect(metricValue(at(1), 'ringcache_snapshot_partitions_unusable_total')).toBe(1)
    await expectAllValues('a')
    const before = logLinesWith('snapshot').filter(({ node }) => node === 'node-2').length
    await fill('b')
    await snapshot(at(1))
    const next = logLinesWith('snapshot').filter(({ node }) => node === 'node-2')[before]
    expect(next?.fields['kind']).toBe('full')
  })

  it('a node skips a snapshot with a corrupt manifest, and records a snapshot.unusable event', async () => {
    await start(7)
    await fill('a')
    await snapshot(at(1))
    cluster.killNode(at(1))
    const disk = diskOf(at(1))
    const [id = ''] = idsOn(disk).valid
    disk.damage(manifestKey(id), (value) => {
      value[value.length - 1] = (value.at(-1) ?? 0) ^ 1
      return value
    })
    cluster.startNode(at(1))
    await cluster.waitFor(() => isServing(at(1)), 30_000)
    expect(eventsOf(at(1), 'snapshot')).toMatchObject([
      { kind: 'snapshot.unusable', severity: 'error', details: { snapshot: id, code: 'DATA_LOSS' } },
    ])
    expect(metricValue(at(1), 'ringcache_snapshots_unusable_total')).toBe(1)
    await expectAllValues('a')
  })
})

it('a snapshot that takes longer than the interval is immediately followed by the next snapshot', async () => {
  await start(6, { intervalMs: 5000, bytesPerSecond: 25_000 })
  const stop = cluster.time.monotonicMs() + 35_000
  const times: number[] = []
  for (let i = 0; cluster.time.monotonicMs() < stop; i++) {
    await fill(`${i}`, 100)
    const last = statusOf(at(0))?.lastMs
    if (last !== undefined && last !== times.at(-1)) times.push(last)
    await cluster.time.advance(200)
  }
  const gaps = times.slice(1).map((ms, i) => ms - (times[i] as number))
  expect(Math.max(...gaps)).toBeGreaterThan(5500)
  expect(Math.max(...gaps)).toBeLessThan(9500)
})

describe('the snapshot of an orderly stop', () => {
  /** Starts a single node with 200 entries, applies the fault `harm` to its snapshot disk, and stops the node. */
  async function stop(harm: (disk: SimulatedDisk) => void, stopTimeoutMs = 60_000) {
    const snapshots = { ...SNAPSHOTS, intervalMs: 3_600_000, stopTimeoutMs }
    cluster = await createTestCluster({ nodes: 1, node: { snapshots } })
    cache = await cluster.connect()
    await fill('a')
    harm(diskOf(at(0)))
    const { core, host } = at(0)
    if (core === undefined) throw new Error('the node does not run')
    const begunMs = cluster.time.monotonicMs()
    const unsaved = await cluster.run(stopGracefully(core, host, host), 120_000)
    return { unsaved, tookMs: cluster.time.monotonicMs() - begunMs }
  }

  const slow = (disk: SimulatedDisk): void => {
    disk.slowness = 2000
  }

  it('is completed before the node exits, even on a slow disk', async () => {
    const { unsaved, tookMs } = await stop(slow)
    expect(unsaved).toBeUndefined()
    expect(tookMs).toBeGreaterThan(3000)
    expect(statusOf(at(0))?.entries).toBe(200)
  })

  it('is aborted after stopTimeout, with an error that names the option', async () => {
    const { unsaved, tookMs } = await stop(slow, 1000)
    expect(unsaved).toMatchObject({ code: 'STORAGE_FAILED', message: expect.stringContaining('stopTimeout') })
    expect(tookMs).toBeLessThan(2000)
  })

  it('is aborted long before stopTimeout if the disk hangs', async () => {
    const { unsaved, tookMs } = await stop((disk) => {
      disk.hangs = true
    })
    expect(unsaved?.code).toBe('STORAGE_FAILED')
    expect(tookMs).toBeLessThan(25_000)
  })

  it('fails with an error that names the cause if the disk is full', async () => {
    const { unsaved } = await stop((disk) => {
      disk.full = true
    })
    expect(unsaved?.message).toMatch(/^the shutdown snapshot was not saved: .*(full|space)/i)
  })

  /** Stops the first `count` of three nodes on slow disks, and writes while they save their first snapshot. */
  async function stopUnderLoad(count: number) {
    await start(1, { intervalMs: 3_600_000 })
    await fill('a')
    const stops = cluster.nodes.slice(0, count).map((node) => {
      diskOf(node).slowness = 1300
      return node.core && stopGracefully(node.core, node.host, node.host)
    })
    await soon(() => cluster.nodes.slice(0, count).every((node) => diskOf(node).unsynced > 0))
    await cluster.time.advance(100)
    await fill('b', 400)
    let hasLeftEarly = false
    cluster.time.afterEvent = () => {
      const seen = at(2).core?.control.topology?.nodes[0]?.state
      hasLeftEarly ||= seen === 'failed' && statusOf(at(0))?.entries !== 400
    }
    expect(await cluster.run(Promise.all(stops), 120_000)).toEqual(stops.map(() => undefined))
    return hasLeftEarly
  }

  it('is finished after the node has left a running cluster, so that clients need not wait', async () => {
    expect(await stopUnderLoad(1)).toBe(true)
    expect(statusOf(at(0))?.entries).toBe(400)
  })

  it('includes the last changes when all nodes stop at once', async () => {
    await stopUnderLoad(3)
    expect(cluster.nodes.map((node) => statusOf(node)?.entries)).toEqual([400, 400, 400])
  })
})
