/**
 * `npm run bench -- restart` measures how fast nodes start (restart/starts.ts), and compares the cost of restarting one
 * of three nodes with and without its snapshots.
 *
 * In that comparison, a TCP proxy between every two nodes counts bytes, and limits the rate towards the restarting
 * node. The nodes are real processes that run from dist. A separate driver reads at a steady rate throughout, bypassing
 * the proxies.
 *
 * The comparison has these phases:
 * - *before*: all nodes run.
 * - *away*: the node is killed, and one in a hundred entries is overwritten.
 * - *warm*: the node starts with its snapshots.
 * - *whole*: all nodes run again.
 * - *away again*: the node is killed, and its snapshots are deleted.
 * - *cold*: the node starts empty and receives a full copy.
 * - *after*: all nodes run again.
 *
 * A restart ends when the node is in sync in every partition. Every exceeded limit is reported, and makes the exit code
 * 1.
 */

import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import type { ClusterNode } from '../test/harness/cluster/cluster-node.ts'
import { ProcessCluster } from '../test/harness/cluster/process-cluster.ts'
import { nowMs, pollUntil } from '../test/harness/monotonic.ts'
import { DirectNetwork } from '../test/harness/network/direct-network.ts'
import { ProxyNetwork } from '../test/harness/network/proxy-network.ts'
import { RemoteProcess } from '../test/harness/remote-process.ts'
import { TopologyWatch } from '../test/harness/topology-watch.ts'
import { runCommand } from './command.ts'
import type { DriverMethods, LoadSamples, PhaseSamples } from './rebalance/messages.ts'
import { parseOptions, type RestartBenchOptions, USAGE } from './restart/options.ts'
import { exceededStartLimits, measureStarts, renderStarts } from './restart/starts.ts'

const DRIVER_PROCESS = fileURLToPath(new URL('./rebalance/driver-process.ts', import.meta.url))
const NODES = 3
const POLL_MS = 20
const SNAPSHOT_TIMEOUT_MS = 180_000
const MEMORY_PER_ENTRY_BYTES = 300
const MEMORY_BASE_BYTES = 512 * 2 ** 20
/**
 * A restart from snapshots may use at most these fractions of the network traffic and the time of a restart without
 * snapshots.
 */
const BYTES_SHARE_MAX = 0.05
const TIME_SHARE_MAX = 0.25

/** The measurements of one restart, from the start of the process until the last partition is in sync. */
interface Restart {
  readonly seconds: number
  /**
   * The time that the node spent starting and loading snapshots, before it rejoined the cluster as an active member.
   */
  readonly loadingSeconds: number
  /** The bytes that the other nodes sent to this node. `fromBytes` counts the opposite direction. */
  readonly toBytes: number
  readonly fromBytes: number
}

interface RestartReport {
  readonly entries: number
  readonly valueBytes: number
  readonly changedEvery: number
  readonly linkBytesPerSecond: number
  readonly warm: Restart
  readonly cold: Restart
  readonly bytesShare: number
  readonly timeShare: number
  readonly phases: readonly { name: string; reads: number; misses: number; errors: number; maxMs: number }[]
  readonly problems: LoadSamples['errors']
  readonly broken: readonly string[]
}

/** Runs the benchmark and returns the exit code: 0 on success, 1 if a limit is exceeded, or 2 for invalid arguments. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage: USAGE, parse: parseOptions, run: measure })
}

async function measure(options: RestartBenchOptions): Promise<number> {
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-restart-'))
  try {
    const starts = options.rounds === 0 ? [] : await measureStarts(folder, options)
    const broken = exceededStartLimits(starts)
    if (starts.length > 0) {
      for (const line of renderStarts(starts, options.startEntries)) console.log(line)
      console.log(broken.length === 0 ? 'all limits hold' : `limits that do not hold: ${broken.join('; ')}`)
    }
    const report = options.quick ? undefined : await measureRestarts(folder, options)
    if (report !== undefined) for (const line of render(report)) console.log(line)
    if (options.json !== undefined)
      writeFileSync(options.json, `${JSON.stringify({ starts, ...report }, undefined, 2)}\n`)
    return broken.length + (report?.broken.length ?? 0) === 0 ? 0 : 1
  } finally {
    if (options.logFolder !== undefined)
      cpSync(folder, options.logFolder, { recursive: true, filter: (path) => !path.includes('/data') })
    rmSync(folder, { recursive: true, force: true, maxRetries: 3 })
  }
}

export async function measureRestarts(folder: string, options: RestartBenchOptions): Promise<RestartReport> {
  const { entries, valueBytes, changedEvery, linkBytesPerSecond, build } = options
  const restMs = 1000 * options.restSeconds
  const memoryBytes = MEMORY_BASE_BYTES + entries * (MEMORY_PER_ENTRY_BYTES + valueBytes)
  await using network = new ProxyNetwork(options.firstPort)
  await using cluster = await ProcessCluster.start({
    ...{ nodes: NODES, spares: 0, network, build, folder, partitions: options.partitions },
    smallDisk: false,
    falseClock: false,
    memoryLimit: `${Math.ceil(memoryBytes / 2 ** 20)}mb`,
    snapshots: { interval: `${options.snapshotSeconds}s`, bytesPerSecond: '1gb' },
  })
  const node = cluster.nodes[NODES - 1] as ClusterNode
  await using driver = new RemoteProcess<DriverMethods>(new DirectNetwork(0), 'client1', DRIVER_PROCESS)
  await driver.call('connect', { addresses: cluster.addresses, build, entries, valueBytes, updateShare: 0 })
  say(`stored ${entries} entries in ${(await driver.call('fill', null)).seconds.toFixed(1)} s`)
  const bench = new Restarts(node, network, folder, options, await TopologyWatch.open(cluster.addresses))
  try {
    await bench.snapshot()
    await driver.call('open', { perSecond: options.readsPerSecond, phase: 'warm-up' })
    const phase = async (name: string): Promise<void> => {
      say(name)
      await driver.call('phase', { name })
    }
    await sleep(restMs)
    await phase('before')
    await sleep(restMs)
    await phase('away')
    await bench.end()
    await driver.call('change', { every: changedEvery })
    await phase('warm')
    const warm = await bench.restart()
    await phase('whole')
    await sleep(restMs)
    await phase('away again')
    await bench.end()
    bench.removeSnapshots()
    await phase('cold')
    const cold = await bench.restart()
    await phase('after')
    await sleep(restMs)
    return reportOf(
      { entries, valueBytes, changedEvery, linkBytesPerSecond },
      warm,
      cold,
      await driver.call('stop', null),
    )
  } finally {
    await bench.close()
  }
}

/** Stops and restarts one node, and measures each restart. */
class Restarts {
  readonly #node: ClusterNode
  readonly #network: ProxyNetwork
  readonly #folder: string
  readonly #options: RestartBenchOptions
  readonly #watch: TopologyWatch

  constructor(
    node: ClusterNode,
    network: ProxyNetwork,
    folder: string,
    options: RestartBenchOptions,
    watch: TopologyWatch,
  ) {
    this.#node = node
    this.#network = network
    this.#folder = folder
    this.#options = options
    this.#watch = watch
  }

  close(): Promise<void> {
    return this.#watch.close()
  }

  /** Resolves once the node's newest snapshot contains all entries. */
  async snapshot(): Promise<void> {
    const { entries } = this.#options
    const isSnapshot = (line: string): boolean =>
      line.includes('"snapshot"') && line.includes(`"entries":${entries},`)
    await pollUntil('a snapshot has all entries', SNAPSHOT_TIMEOUT_MS, POLL_MS, () =>
      this.#lines.some(isSnapshot),
    )
    say(this.#lines.findLast(isSnapshot) ?? '')
  }

  async end(): Promise<void> {
    if (this.#options.end === 'kill') await this.#node.kill()
    else await this.#node.stop()
    await pollUntil('the others go on without it', SNAPSHOT_TIMEOUT_MS, POLL_MS, () =>
      this.#watch.topology.partitions.every(({ inSync }) => inSync.length === NODES - 1),
    )
  }

  removeSnapshots(): void {
    rmSync(join(this.#node.dataDir, 'snapshots'), { recursive: true })
  }

  async restart(): Promise<Restart> {
    const { linkBytesPerSecond, timeoutSeconds } = this.#options
    const before = this.#network.bytesOf(this.#node.id)
    const linesBefore = this.#lines.length
    this.#network.limitTo(this.#node.id, linkBytesPerSecond)
    const startMs = nowMs()
    let loadedMs = startMs
    await this.#node.start()
    await pollUntil('it is in sync in every partition', timeoutSeconds * 1000, POLL_MS, () => {
      const { nodes, partitions } = this.#watch.topology
      const at = nodes.findIndex(({ nodeId, state }) => nodeId === this.#node.id && state === 'active')
      if (at < 0) loadedMs = nowMs()
      return at >= 0 && partitions.every(({ inSync }) => inSync.includes(at))
    })
    const seconds = (nowMs() - startMs) / 1000
    this.#network.limitTo(this.#node.id, undefined)
    const after = this.#network.bytesOf(this.#node.id)
    for (const line of this.#lines.slice(linesBefore)) if (line.includes('loaded from snapshots')) say(line)
    return {
      seconds,
      loadingSeconds: (loadedMs - startMs) / 1000,
      toBytes: after.to - before.to,
      fromBytes: after.from - before.from,
    }
  }

  get #lines(): string[] {
    return readFileSync(join(this.#folder, `${this.#node.id}.log`), 'utf8').split('\n')
  }
}

function reportOf(
  about: Pick<RestartReport, 'entries' | 'valueBytes' | 'changedEvery' | 'linkBytesPerSecond'>,
  warm: Restart,
  cold: Restart,
  samples: LoadSamples,
): RestartReport {
  const bytesShare = (warm.toBytes + warm.fromBytes) / (cold.toBytes + cold.fromBytes)
  const timeShare = warm.seconds / cold.seconds
  const phases = samples.phases.map(figuresOf)
  const broken: string[] = []
  if (bytesShare > BYTES_SHARE_MAX) broken.push(`bytes: ${percent(bytesShare)} of a full copy's`)
  if (timeShare > TIME_SHARE_MAX) broken.push(`time: ${percent(timeShare)} of a full copy's`)
  for (const { name, misses } of phases) if (misses > 0) broken.push(`${name}: ${misses} reads found nothing`)
  return { ...about, warm, cold, bytesShare, timeShare, phases, problems: samples.errors, broken }
}

function figuresOf({
  name,
  misses,
  errors,
  readMaxMs,
  reads,
}: PhaseSamples): RestartReport['phases'][number] {
  return { name, reads: reads.reduce((sum, [, count]) => sum + count, 0), misses, errors, maxMs: readMaxMs }
}

function render({
  warm,
  cold,
  bytesShare,
  timeShare,
  phases,
  problems,
  broken,
  ...about
}: RestartReport): string[] {
  const row = (name: string, one: Restart): string =>
    `${name}: ${one.seconds.toFixed(1)} s, ${one.loadingSeconds.toFixed(1)} of them until it asked for a role; ` +
    `${megabytes(one.toBytes)} to it, ${megabytes(one.fromBytes)} from it`
  return [
    `${about.entries} entries of ${about.valueBytes} bytes, one in ${about.changedEvery} changed meanwhile; ` +
      `link of ${megabytes(about.linkBytesPerSecond)} a second`,
    row('with its snapshots', warm),
    row('full copy', cold),
    `bytes ${percent(bytesShare)}, time ${percent(timeShare)} of a full copy's`,
    ...phases.map(
      ({ name, reads, misses, errors, maxMs }) =>
        `${name}: ${reads} reads, ${misses} found nothing, ${errors - misses} failed, longest ${maxMs.toFixed(0)} ms`,
    ),
    ...(Object.keys(problems).length === 0 ? [] : [`problems: ${JSON.stringify(problems)}`]),
    broken.length === 0 ? 'all limits hold' : `limits that do not hold: ${broken.join('; ')}`,
  ]
}

function megabytes(bytes: number): string {
  return `${(bytes / 1e6).toFixed(1)} MB`
}

function percent(share: number): string {
  return `${(share * 100).toFixed(2)} %`
}

function say(line: string): void {
  console.error(line)
}
