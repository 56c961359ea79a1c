/**
 * `npm run bench -- snapshot --served` measures what clients see while nodes write their snapshots. Three real node
 * processes run from dist, and each holds all entries. A separate driver sends a steady fraction of the maximum load
 * (95 % reads) in an open loop.
 *
 * The nodes write their first, full snapshots a third of an interval apart. The cluster is started just after one of
 * these scheduled times, so that all entries are stored before the next scheduled time. The benchmark detects the start
 * of a snapshot by the growth of its files, and its end by the log. Calls that were due while any node was writing
 * belong to the phase *writing*. Calls that were due before the first snapshot belong to the phase *before*.
 */

import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import type { ClusterNode } from '../../test/harness/cluster/cluster-node.ts'
import { ProcessCluster } from '../../test/harness/cluster/process-cluster.ts'
import { nowMs } from '../../test/harness/monotonic.ts'
import { DirectNetwork } from '../../test/harness/network/direct-network.ts'
import { RemoteProcess } from '../../test/harness/remote-process.ts'
import { LatencyHistogram } from '../peers/latency-histogram.ts'
import type { DriverMethods, PhaseSamples } from '../rebalance/messages.ts'

const DRIVER_PROCESS = fileURLToPath(new URL('../rebalance/driver-process.ts', import.meta.url))
const NODES = 3
/**
 * Nodes take snapshots at fixed wall-clock times. The cluster is started this long after such a time, so that no node
 * takes a snapshot right at startup.
 */
const AFTER_TURN_MS = 600
const UPDATE_SHARE = 0.05
const MAX_SECONDS = 3
const CONCURRENCY = 256
const WARMUP_MS = 2000
const POLL_MS = 20
const MEMORY_PER_ENTRY_BYTES = 300
const MEMORY_BASE_BYTES = 512 * 2 ** 20
/** During a snapshot, the p99 read latency may reach this value or twice its earlier value, whichever is higher. */
const P99_MS = 5

export interface ServedOptions {
  readonly entries: number
  readonly valueBytes: number
  readonly partitions: number
  /** The client load, as a fraction of the measured maximum throughput. */
  readonly load: number
  readonly intervalSeconds: number
  readonly bytesPerSecond: string
  readonly firstPort: number
  readonly build: string
}

export interface ServedFigures {
  readonly perSecond: number
  readonly before: ReadFigures
  readonly writing: ReadFigures
  /** Duration of each node's snapshot. */
  readonly snapshotMs: readonly number[]
  readonly holds: boolean
}

interface ReadFigures {
  readonly seconds: number
  readonly reads: number
  readonly p50Us: number
  readonly p99Us: number
  readonly maxMs: number
  /** The p99 of how far behind schedule the driver issued its calls. The read latencies include this delay. */
  readonly lateP99Us: number
  readonly errors: number
}

export async function measureServed(options: ServedOptions): Promise<ServedFigures> {
  const { entries, valueBytes, build, partitions } = options
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-served-'))
  try {
    const turnsMs = (1000 * options.intervalSeconds) / NODES
    await sleep(turnsMs - (Date.now() % turnsMs) + AFTER_TURN_MS)
    await using network = new DirectNetwork(options.firstPort)
    const memoryBytes = MEMORY_BASE_BYTES + entries * (MEMORY_PER_ENTRY_BYTES + valueBytes)
    await using cluster = await ProcessCluster.start({
      ...{ nodes: NODES, spares: 0, network, build, folder, partitions },
      smallDisk: false,
      falseClock: false,
      memoryLimit: `${Math.ceil(memoryBytes / 2 ** 20)}mb`,
      snapshots: { interval: `${options.intervalSeconds}s`, bytesPerSecond: options.bytesPerSecond },
    })
    await using driver = new RemoteProcess<DriverMethods>(network, 'client1', DRIVER_PROCESS)
    const target = { addresses: cluster.addresses, build, entries, valueBytes, updateShare: UPDATE_SHARE }
    await driver.call('connect', target)
    console.error(`stored ${entries} entries in ${(await driver.call('fill', null)).seconds.toFixed(1)} s`)
    const { callsPerSecond } = await driver.call('saturate', {
      seconds: MAX_SECONDS,
      concurrency: CONCURRENCY,
    })
    const perSecond = Math.round(options.load * callsPerSecond)
    console.error(`at most ${Math.round(callsPerSecond)} calls per second, ${perSecond} are asked for`)
    const writers = cluster.nodes.map((node) => new SnapshotWatcher(node, folder))
    if (writers.some((writer) => writer.state !== 'waiting'))
      throw new Error('a node wrote a snapshot before the load began: give a longer --interval')
    await driver.call('open', { perSecond, phase: 'warm-up' })
    await sleep(WARMUP_MS)
    let phase = 'before'
    await driver.call('phase', { name: phase })
    const giveUpAt = nowMs() + 3000 * options.intervalSeconds
    for (;;) {
      for (const writer of writers) writer.look()
      if (writers.every(({ state }) => state === 'done')) break
      const isWriting = writers.some(({ state }) => state === 'writing')
      const name = isWriting ? 'writing' : phase === 'before' ? 'before' : 'between'
      if (name !== phase) await driver.call('phase', { name })
      phase = name
      if (nowMs() > giveUpAt) throw new Error('not every node wrote a snapshot')
      await sleep(POLL_MS)
    }
    const { phases } = await driver.call('stop', null)
    console.error(figuresOf(phases, 'between'))
    const before = figuresOf(phases, 'before')
    const writing = figuresOf(phases, 'writing')
    const holds = writing.p99Us <= Math.max(2 * before.p99Us, P99_MS * 1000) && writing.errors === 0
    return { perSecond, before, writing, snapshotMs: writers.map(({ tookMs }) => tookMs), holds }
  } finally {
    rmSync(folder, { recursive: true, force: true, maxRetries: 3 })
  }
}

/** Tracks whether a node is writing its snapshot, by watching the node's snapshot files and log. */
class SnapshotWatcher {
  readonly #snapshots: string
  readonly #log: string
  readonly #bytesBefore: number
  state: 'waiting' | 'writing' | 'done' = 'waiting'
  tookMs = 0

  constructor(node: ClusterNode, folder: string) {
    this.#snapshots = join(node.dataDir, 'snapshots')
    this.#log = join(folder, `${node.id}.log`)
    this.#bytesBefore = this.#bytes
    this.look()
  }

  look(): void {
    if (this.state === 'waiting' && this.#bytes > this.#bytesBefore) this.state = 'writing'
    if (this.state === 'done') return
    const line = readFileSync(this.#log, 'utf8')
      .split('\n')
      .find((one) => one.includes('"snapshot"'))
    if (line !== undefined) {
      this.state = 'done'
      this.tookMs = (JSON.parse(line) as { ms: number }).ms
    }
  }

  get #bytes(): number {
    let bytes = 0
    for (const name of readdirSync(this.#snapshots)) {
      // A listed file may be gone already, because LevelDB deletes files at any time.
      if (/\.(log|ldb)$/.test(name))
        bytes += statSync(join(this.#snapshots, name), { throwIfNoEntry: false })?.size ?? 0
    }
    return bytes
  }
}

function figuresOf(phases: readonly PhaseSamples[], name: string): ReadFigures {
  const reads = new LatencyHistogram()
  const late = new LatencyHistogram()
  let [seconds, maxMs, errors] = [0, 0, 0]
  for (const phase of phases) {
    if (phase.name !== name) continue
    reads.add(phase.reads)
    late.add(phase.late)
    seconds += phase.seconds
    errors += phase.errors
    maxMs = Math.max(maxMs, phase.readMaxMs)
  }
  return {
    seconds: Math.round(seconds * 10) / 10,
    reads: reads.total,
    p50Us: Math.round(reads.percentileUs(0.5)),
    p99Us: Math.round(reads.percentileUs(0.99)),
    maxMs: Math.round(maxMs * 10) / 10,
    lateP99Us: late.total === 0 ? 0 : Math.round(late.percentileUs(0.99)),
    errors,
  }
}
