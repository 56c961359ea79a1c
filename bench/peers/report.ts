/**
 * Formats the results as a table and as JSON, and compares ringcache with each of the other systems. Repetitions of a
 * measurement are combined by adding their calls and times and merging their histograms, so that percentiles cover all
 * calls.
 */

import { LatencyHistogram } from './latency-histogram.ts'
import { joinMeasurements, type Measurement } from './measure.ts'
import type { PeerName } from './peer.ts'
import type { SoakResult } from './soak.ts'
import { BATCH_KEYS, isBatch } from './workload.ts'

/**
 * The results of one system under test, for one workload and concurrency. Each call counts as one operation, even in
 * mget100 and mset100, where a call covers 100 keys.
 */
export interface Cell {
  readonly peer: PeerName
  readonly workload: string
  readonly concurrency: number
  readonly opsPerSecond: number
  readonly p50Us: number
  readonly p99Us: number
  readonly p999Us: number
  readonly clientCpuUsPerOp: number
  readonly serverCpuUsPerOp: number
  /**
   * The write system calls per operation, which is roughly the number of messages sent. They are counted only on Linux.
   */
  readonly clientWritesPerOp?: number
  readonly serverWritesPerOp?: number
  /** The throughput in keys, which is set only for batch workloads. */
  readonly keysPerSecond?: number
  /** The payload throughput in units of 10^6 bytes per second, which is set only for large values. */
  readonly megabytesPerSecond?: number
  /**
   * The operations per second in each repetition of the measurement, in chronological order. The spread of these values
   * shows how accurate the result is.
   */
  readonly passes: readonly number[]
}

/**
 * The results of ringcache divided by the results of another system. ringcache is faster if `throughput` is above 1,
 * and has the lower latency if `p50` is below 1.
 */
export interface Ratio {
  readonly workload: string
  readonly concurrency: number
  readonly against: PeerName
  readonly throughput: number
  readonly p50: number
}

export interface Report {
  readonly cells: readonly Cell[]
  readonly ratios: readonly Ratio[]
  readonly versions: Readonly<Record<string, string>>
  readonly soak?: SoakResult
  /** Maps each system that was requested but not measured to the reason why it was skipped. */
  readonly skipped: Readonly<Record<string, string>>
}

export function joinPasses(
  peer: PeerName,
  workload: string,
  concurrency: number,
  passes: readonly Measurement[],
  valueBytes = 0,
): Cell {
  const {
    calls,
    seconds,
    latencies,
    clientCpuUs,
    serverCpuUs,
    clientWrites = 0,
    serverWrites = 0,
  } = joinMeasurements(passes)
  const histogram = new LatencyHistogram()
  histogram.add(latencies)
  const opsPerSecond = calls / seconds
  return {
    peer,
    workload,
    concurrency,
    opsPerSecond: round(opsPerSecond, opsPerSecond < 1000 ? 2 : 0),
    p50Us: round(histogram.percentileUs(0.5), 1),
    p99Us: round(histogram.percentileUs(0.99), 1),
    p999Us: round(histogram.percentileUs(0.999), 1),
    clientCpuUsPerOp: round(clientCpuUs / calls, 2),
    serverCpuUsPerOp: round(serverCpuUs / calls, 2),
    ...(clientWrites > 0 ? { clientWritesPerOp: round(clientWrites / calls, 3) } : {}),
    ...(serverWrites > 0 ? { serverWritesPerOp: round(serverWrites / calls, 3) } : {}),
    ...(isBatch(workload) ? { keysPerSecond: round(opsPerSecond * BATCH_KEYS, 0) } : {}),
    ...(valueBytes > 0 ? { megabytesPerSecond: round((opsPerSecond * valueBytes) / 1e6, 1) } : {}),
    passes: passes.map((pass) => round(pass.calls / pass.seconds, 0)),
  }
}

export function ratiosOf(cells: readonly Cell[]): Ratio[] {
  const ratios: Ratio[] = []
  for (const ours of cells.filter((cell) => cell.peer === 'ringcache')) {
    for (const theirs of cells) {
      const same = theirs.workload === ours.workload && theirs.concurrency === ours.concurrency
      if (theirs.peer === 'ringcache' || !same) continue
      ratios.push({
        workload: ours.workload,
        concurrency: ours.concurrency,
        against: theirs.peer,
        throughput: round(ours.opsPerSecond / theirs.opsPerSecond, 3),
        p50: round(ours.p50Us / theirs.p50Us, 3),
      })
    }
  }
  return ratios
}

const HEADINGS = [
  'workload',
  'conc',
  'peer',
  'op/s',
  'keys/s',
  'MB/s',
  'p50 µs',
  'p99 µs',
  'p99.9 µs',
] as const
const CPU_HEADINGS = ['client µs/op', 'server µs/op', '× op/s', '× p50'] as const

/**
 * Formats the results as a Markdown table that is also readable in a terminal. The last two columns show ringcache's
 * throughput and median latency relative to the system in that row.
 */
export function tableOf(cells: readonly Cell[], ratios: readonly Ratio[]): string {
  const rows: string[][] = [[...HEADINGS, ...CPU_HEADINGS]]
  for (const cell of cells) {
    const ratio = ratios.find(
      (each) =>
        each.workload === cell.workload &&
        each.concurrency === cell.concurrency &&
        each.against === cell.peer,
    )
    rows.push([
      cell.workload,
      String(cell.concurrency),
      cell.peer,
      grouped(cell.opsPerSecond),
      cell.keysPerSecond === undefined ? '' : grouped(cell.keysPerSecond),
      cell.megabytesPerSecond === undefined ? '' : grouped(cell.megabytesPerSecond),
      ...[cell.p50Us, cell.p99Us, cell.p999Us].map((us) => grouped(us < 100 ? us : Math.round(us))),
      cell.clientCpuUsPerOp.toFixed(2),
      cell.serverCpuUsPerOp.toFixed(2),
      ratio === undefined ? '' : ratio.throughput.toFixed(2),
      ratio === undefined ? '' : ratio.p50.toFixed(2),
    ])
  }
  return markdown(rows, [0, 2])
}

export function soakTable(result: SoakResult): string {
  const mib = (bytes: number): string => (bytes / 2 ** 20).toFixed(1)
  const table = markdown(
    [
      ['process', 'RSS at half time, MiB', 'RSS at the end, MiB', 'growth'],
      ...result.processes.map((each) => [
        each.name,
        mib(each.middleBytes),
        mib(each.endBytes),
        `${(100 * each.growth).toFixed(2)} %`,
      ]),
    ],
    [0],
  )
  const perSecond = grouped(Math.round(result.calls / result.seconds))
  const hitShare = ((100 * result.hits) / result.calls).toFixed(1)
  return `${table}\n\nsoak: ${perSecond} calls/s for ${result.seconds} s, ${hitShare} % found; the others were written anew`
}

/**
 * Formats rows as an aligned Markdown table.
 * @param left the indexes of the left-aligned columns
 */
export function markdown(rows: readonly (readonly string[])[], left: readonly number[]): string {
  const widths = (rows[0] ?? []).map((_, column) =>
    Math.max(...rows.map((row) => (row[column] ?? '').length)),
  )
  const lines = rows.map((row) => {
    const padded = widths.map((width, column) => {
      const text = row[column] ?? ''
      return left.includes(column) ? text.padEnd(width) : text.padStart(width)
    })
    return `| ${padded.join(' | ')} |`
  })
  const rule = widths.map((width, column) =>
    left.includes(column) ? '-'.repeat(width) : `${'-'.repeat(width - 1)}:`,
  )
  return [lines[0], `| ${rule.join(' | ')} |`, ...lines.slice(1)].join('\n')
}

function grouped(value: number): string {
  return value.toLocaleString('en-US')
}

function round(value: number, digits: number): number {
  return Number(value.toFixed(digits))
}
