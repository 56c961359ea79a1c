/**
 * `npm run bench -- tags` invalidates a tag that many entries on three nodes carry, while a separate driver reads other
 * entries at a steady rate. It also measures the memory that a tag takes, and first compares the cost of small
 * invalidations with the cost of sets.
 *
 * The phase *invalidating* is the duration of the `invalidateTags` call. The phase *removing* lasts until the nodes
 * have freed the memory of all invalidated entries. Too few reads happen during one call to compute a p99, so the reads
 * of several rounds are combined. Each round uses new nodes, and only the last round waits for the removal.
 */

import { writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import type { Cache } from '../src/client/cache.ts'
import { connectOf } from '../test/harness/dist.ts'
import { nowMs } from '../test/harness/monotonic.ts'
import { DirectNetwork } from '../test/harness/network/direct-network.ts'
import { RemoteProcess } from '../test/harness/remote-process.ts'
import { table } from '../test/harness/table.ts'
import { runCommand } from './command.ts'
import { THIS_BUILD } from './peers/build.ts'
import { LatencyHistogram } from './peers/latency-histogram.ts'
import { busyCores } from './peers/process-usage.ts'
import { missingRingcache, startRingcache } from './peers/servers/ringcache.ts'
import type { DriverMethods, PhaseSamples } from './rebalance/messages.ts'
import { COST_ENTRIES, type Cost, measureCosts } from './tags/cost.ts'
import { bytesPerTag } from './tags/memory.ts'
import { parseOptions, type TagsBenchOptions, USAGE } from './tags/options.ts'

const DRIVER_PROCESS = fileURLToPath(new URL('./rebalance/driver-process.ts', import.meta.url))
const TAG = 'products'
const PHASES = ['before', 'invalidating', 'removing', 'after']
const COPIES = 3
const FILL_BATCH = 1000
const FILL_AT_ONCE = 8
const POLL_MS = 250
const REMOVAL_TIMEOUT_MS = 300_000
const INVALIDATION_MS_MAX = 1000
/** The factor by which the p99 read latency may rise during the invalidation and the removal. */
const P99_FACTOR_MAX = 2
const SETS_MAX = 10
const PAIR_BYTES_MAX = 16
/** The number of invalidated entries that are read back to check that they are absent. */
const SAMPLES = 1000

interface TagsReport {
  readonly costs: readonly Cost[]
  readonly entries: number
  readonly valueBytes: number
  readonly readsPerSecond: number
  readonly invalidationMs: number
  readonly removalSeconds: number
  readonly phases: readonly ReadFigures[]
  /**
   * The extra bytes that a tag costs per entry. `ofThree` applies to a node of a three-node cluster, and `single` to a
   * node that is the primary of all partitions.
   */
  readonly pairBytes: { readonly ofThree: number; readonly single: number }
  readonly broken: readonly string[]
}

interface ReadFigures {
  readonly name: string
  readonly reads: number
  readonly p50Us: number
  readonly p99Us: number
  readonly maxMs: number
  readonly errors: number
}

/** Runs the benchmark and returns the exit code: 0 on success, 1 if a limit is exceeded, or 2 for invalid arguments. */
export function run(args: readonly string[]): Promise<number> {
  return runCommand(args, { usage: USAGE, parse: parseOptions, run: measure })
}

async function measure(options: TagsBenchOptions): Promise<number> {
  const problem = missingRingcache()
  if (problem !== undefined) throw new Error(problem)
  const busy = await busyCores(1000)
  if (busy > 0.25) console.log(`other processes keep ${busy.toFixed(1)} cores busy: figures will be worse`)
  const costs = await measureSmall(options)
  const invalidation = await measureRounds(options)
  const { entries, valueBytes, readsPerSecond } = options
  const pairBytes = {
    ofThree: bytesPerTag(entries, valueBytes, TAG, 1 / COPIES),
    single: bytesPerTag(entries, valueBytes, TAG, 1),
  }
  const report: TagsReport = {
    ...{ costs, entries, valueBytes, readsPerSecond },
    ...invalidation,
    pairBytes,
    broken: brokenLimits(costs, invalidation, pairBytes.single),
  }
  for (const line of render(report)) console.log(line)
  if (options.json !== undefined) writeFileSync(options.json, `${JSON.stringify(report, undefined, 2)}\n`)
  return report.broken.length === 0 ? 0 : 1
}

async function measureSmall({ firstPort }: TagsBenchOptions): Promise<Cost[]> {
  console.error('small invalidations')
  const servers = await startRingcache(firstPort, {})
  try {
    await using cache = await connectTo(servers.addresses)
    return await measureCosts(cache)
  } finally {
    await servers.stop()
  }
}

async function connectTo(nodes: readonly string[]): Promise<Cache> {
  const connect = await connectOf(THIS_BUILD)
  return connect({ nodes, timeout: '30s' })
}

type Invalidation = Pick<TagsReport, 'invalidationMs' | 'removalSeconds' | 'phases'>

interface Round extends Omit<Invalidation, 'phases'> {
  readonly phases: readonly PhaseSamples[]
}

async function measureRounds(options: TagsBenchOptions): Promise<Invalidation> {
  const rounds: Round[] = []
  for (let round = 1; round <= options.rounds; round++) {
    console.error(`round ${round} of ${options.rounds}`)
    rounds.push(await measureRound(options, round === options.rounds))
  }
  const samples = rounds.flatMap(({ phases }) => phases)
  return {
    invalidationMs: Math.max(...rounds.map(({ invalidationMs }) => invalidationMs)),
    removalSeconds: Math.max(...rounds.map(({ removalSeconds }) => removalSeconds)),
    phases: PHASES.map((name) =>
      figuresOf(
        name,
        samples.filter((one) => one.name === name),
      ),
    ),
  }
}

async function measureRound(options: TagsBenchOptions, isLast: boolean): Promise<Round> {
  const { entries, valueBytes, others, readsPerSecond, restSeconds } = options
  const servers = await startRingcache(options.firstPort, {})
  await using driver = new RemoteProcess<DriverMethods>(new DirectNetwork(0), 'driver', DRIVER_PROCESS)
  try {
    await driver.call('connect', {
      ...{ addresses: servers.addresses, build: THIS_BUILD, entries: others, valueBytes },
      updateShare: 0,
    })
    await driver.call('fill', null)
    await using cache = await connectTo(servers.addresses)
    const startMs = nowMs()
    await fill(cache, entries, valueBytes)
    console.error(`stored ${entries} entries in ${((nowMs() - startMs) / 1000).toFixed(1)} s`)
    await driver.call('open', { perSecond: readsPerSecond, phase: 'warm-up' })
    await sleep(1000 * restSeconds)
    await driver.call('phase', { name: 'before' })
    await sleep(1000 * restSeconds)
    await driver.call('phase', { name: 'invalidating' })
    const calledMs = nowMs()
    await cache.invalidateTags(TAG)
    const invalidationMs = nowMs() - calledMs
    if (!isLast) return { invalidationMs, removalSeconds: 0, ...(await driver.call('stop', null)) }
    await driver.call('phase', { name: 'removing' })
    await requireAbsent(cache, entries)
    while ((await cache.stats()).entries > others) {
      if (nowMs() - calledMs > REMOVAL_TIMEOUT_MS) throw new Error('the entries were not removed in time')
      await sleep(POLL_MS)
    }
    const removalSeconds = (nowMs() - calledMs) / 1000
    await driver.call('phase', { name: 'after' })
    await sleep(1000 * restSeconds)
    const { phases } = await driver.call('stop', null)
    return { invalidationMs, removalSeconds, phases }
  } finally {
    await servers.stop()
  }
}

async function fill(cache: Cache, entries: number, valueBytes: number): Promise<void> {
  const value = Buffer.alloc(valueBytes, 'a value of no great interest, ')
  let next = 0
  const work = async (): Promise<void> => {
    while (next < entries) {
      const from = next
      next = Math.min(entries, from + FILL_BATCH)
      const batch = Array.from({ length: next - from }, (_, at) => [keyOf(from + at), value] as const)
      await cache.mset(batch, { tags: TAG })
    }
  }
  await Promise.all(Array.from({ length: FILL_AT_ONCE }, work))
}

/** Reads a sample of the invalidated entries, and throws if any entry is still present. */
async function requireAbsent(cache: Cache, entries: number): Promise<void> {
  const step = Math.max(1, Math.floor(entries / SAMPLES))
  const keys = Array.from({ length: Math.floor(entries / step) }, (_, at) => keyOf(at * step))
  const found = (await cache.mget(keys)).filter((value) => value !== undefined)
  if (found.length > 0) throw new Error(`${found.length} of ${keys.length} invalidated entries were read`)
}

function keyOf(at: number): string {
  return `product:${at}`
}

function figuresOf(name: string, samples: readonly PhaseSamples[]): ReadFigures {
  const latencies = new LatencyHistogram()
  for (const { reads } of samples) latencies.add(reads)
  return {
    name,
    reads: latencies.total,
    p50Us: Math.round(latencies.percentileUs(0.5)),
    p99Us: Math.round(latencies.percentileUs(0.99)),
    maxMs: Math.max(...samples.map(({ readMaxMs }) => readMaxMs)),
    errors: samples.reduce((sum, { errors }) => sum + errors, 0),
  }
}

function brokenLimits(
  costs: readonly Cost[],
  { invalidationMs, phases }: Invalidation,
  pairBytes: number,
): string[] {
  const broken: string[] = []
  if (costs.some(({ what, sets }) => what === 'invalidateTags' && sets > SETS_MAX))
    broken.push(`a small invalidation costs more than ${SETS_MAX} sets`)
  const p99Of = (wanted: string): number => phases.find(({ name }) => name === wanted)?.p99Us ?? 0
  if (invalidationMs > INVALIDATION_MS_MAX)
    broken.push(`invalidateTags took more than ${INVALIDATION_MS_MAX} ms`)
  for (const phase of ['invalidating', 'removing']) {
    if (p99Of(phase) > P99_FACTOR_MAX * p99Of('before'))
      broken.push(`${phase}: the p99 of reads was more than ${P99_FACTOR_MAX} times that before`)
  }
  if (pairBytes > PAIR_BYTES_MAX) broken.push(`a tag takes more than ${PAIR_BYTES_MAX} bytes per entry`)
  if (phases.some(({ errors }) => errors > 0)) broken.push('reads failed')
  return broken
}

function render(report: TagsReport): string[] {
  const { entries, readsPerSecond, invalidationMs, removalSeconds, phases, pairBytes, broken } = report
  return [
    `two entries of a tag, or three of a cascade, among ${COST_ENTRIES.toLocaleString('en-US')}:`,
    ...table([
      ['call', 'under way', 'per second', 'cost in sets'],
      ...report.costs.map(({ what, atOnce, perSecond, sets }) => [
        what,
        String(atOnce),
        perSecond.toFixed(0),
        sets.toFixed(1),
      ]),
    ]),
    `invalidateTags of ${entries.toLocaleString('en-US')} entries returned within ${invalidationMs.toFixed(0)} ms; ` +
      `their memory was free after ${removalSeconds.toFixed(1)} s`,
    `other reads, ${readsPerSecond} per second:`,
    ...table([
      ['phase', 'reads', 'p50 µs', 'p99 µs', 'max ms', 'errors'],
      ...phases.map(({ name, reads, p50Us, p99Us, maxMs, errors }) => [
        ...[name, String(reads), String(p50Us), String(p99Us)],
        ...[maxMs.toFixed(1), String(errors)],
      ]),
    ]),
    `bytes of memory for the tag ${JSON.stringify(TAG)} of an entry: ${pairBytes.ofThree.toFixed(1)} in each of ` +
      `three nodes with ${COPIES} copies, ${pairBytes.single.toFixed(1)} in a single node`,
    broken.length === 0 ? 'all limits hold' : `limits that do not hold: ${broken.join('; ')}`,
  ]
}
