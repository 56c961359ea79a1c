/**
 * Computes the results of the rebalance benchmark, checks them against their limits, and formats them as tables.
 *
 * The amount of moved data is compared with the theoretical minimum. When k empty nodes join and the cluster then has n
 * nodes, at least k/n of all replicas must move. When nodes leave, every replica that they hold must be copied
 * elsewhere.
 */

import { table } from '../../test/harness/table.ts'
import { LatencyHistogram, type SparseHistogram } from '../peers/latency-histogram.ts'
import type { Moved, NodeLoad } from './holdings.ts'
import type { LoadSamples, PhaseSamples, SecondSample } from './messages.ts'

export interface PhaseFigures {
  readonly name: string
  readonly seconds: number
  readonly reads: number
  readonly p50Us: number
  readonly p99Us: number
  readonly p999Us: number
  readonly maxMs: number
  readonly writeP99Us: number
  /** The p99 of how far behind schedule the driver issued its calls. The other latencies include this delay. */
  readonly lateP99Us: number
  readonly errors: number
}

export interface Imbalance {
  readonly copies: number
  readonly primaries: number
  readonly bytes: number
}

export interface MoveFigures {
  readonly name: string
  readonly seconds: number
  readonly secondsMax: number
  /** The time from the start of the first replica copy to the end of the last copy. */
  readonly copyingSeconds: number
  /** The required rate at which keys and values are copied during `copyingSeconds`. The value 0 disables this check. */
  readonly megabytesPerSecondMin: number
  readonly moved: Moved
  readonly ideal: Moved
  /** How often the copying of a replica had to start over, according to the nodes' logs. */
  readonly begunAnew: number
  readonly imbalance: Imbalance
  readonly loads: readonly NodeLoad[]
  /** The output of `ringcache cluster check` once nothing was left to move. */
  readonly check: string
  readonly isWell: boolean
}

export interface RebalanceReport {
  readonly entries: number
  readonly valueBytes: number
  readonly maxPerSecond: number | undefined
  readonly perSecond: number
  readonly phases: readonly PhaseFigures[]
  readonly moves: readonly MoveFigures[]
  readonly errors: Readonly<Record<string, number>>
  readonly timeline: readonly SecondSample[]
  /** Descriptions of the exceeded limits. */
  readonly broken: readonly string[]
}

/**
 * During a rebalance, the p99 read latency may reach this multiple of its earlier value, or `P99_FLOOR_MS`, whichever
 * is higher.
 */
const P99_FACTOR = 2
const P99_FLOOR_MS = 10
const IMBALANCE_MAX = 1.06
const MOVED_MAX = 1.1

function phaseFigures(phase: PhaseSamples): PhaseFigures {
  const reads = histogramOf(phase.reads)
  return {
    name: phase.name,
    seconds: phase.seconds,
    reads: reads.total,
    p50Us: reads.percentileUs(0.5),
    p99Us: reads.percentileUs(0.99),
    p999Us: reads.percentileUs(0.999),
    maxMs: phase.readMaxMs,
    writeP99Us: histogramOf(phase.writes).percentileUs(0.99),
    lateP99Us: histogramOf(phase.late).percentileUs(0.99),
    errors: phase.errors,
  }
}

/**
 * Returns the ratio of the highest load to the mean load among the nodes that hold data, separately for replicas,
 * primaries and bytes. All nodes are assumed to have the same weight.
 */
export function imbalanceOf(loads: readonly NodeLoad[]): Imbalance {
  const of = (figure: (load: NodeLoad) => number): number => {
    const figures = loads.map(figure)
    const mean = figures.reduce((sum, one) => sum + one, 0) / Math.max(1, figures.length)
    return mean === 0 ? 1 : Math.max(...figures) / mean
  }
  return {
    copies: of(({ copies }) => copies),
    primaries: of(({ primaries }) => primaries),
    bytes: of(({ bytes }) => bytes),
  }
}

/**
 * Returns the minimum amount of data that joining nodes must receive.
 * @param come the number of joining nodes
 * @param nodes the size of the cluster after the join
 */
export function idealForJoin(all: Moved, come: number, nodes: number): Moved {
  return { copies: (all.copies * come) / nodes, bytes: (all.bytes * come) / nodes }
}

/** Returns the minimum amount of data that must be copied when the nodes in `leave` are removed. */
export function idealForLeave(loads: readonly NodeLoad[], leave: readonly string[]): Moved {
  const left = loads.filter(({ nodeId }) => leave.includes(nodeId))
  return {
    copies: left.reduce((sum, { copies }) => sum + copies, 0),
    bytes: left.reduce((sum, { bytes }) => sum + bytes, 0),
  }
}

/**
 * Returns a description of each limit that the run has exceeded.
 * @param before the name of the phase whose read latency is the baseline
 * @param during the names of the phases that are compared with the baseline
 */
export function brokenLimits(
  phases: readonly PhaseFigures[],
  moves: readonly MoveFigures[],
  before: string,
  during: readonly string[],
): string[] {
  const broken: string[] = []
  for (const { name, errors } of phases) if (errors > 0) broken.push(`${name}: ${errors} calls failed`)
  const p99BeforeUs = phases.find(({ name }) => name === before)?.p99Us ?? 0
  const p99MaxUs = Math.max(P99_FACTOR * p99BeforeUs, P99_FLOOR_MS * 1000)
  for (const { name, p99Us } of phases) {
    if (during.includes(name) && p99Us > p99MaxUs)
      broken.push(`${name}: p99 of reads ${msOf(p99Us)} ms, at most ${msOf(p99MaxUs)} ms are wanted`)
  }
  for (const move of moves) {
    const { name, moved, ideal, begunAnew, imbalance, isWell, check, seconds, secondsMax } = move
    if (seconds > secondsMax)
      broken.push(`${name}: ${seconds.toFixed(1)} s, at most ${secondsMax} s are wanted`)
    if (megabytesPerSecond(move) < move.megabytesPerSecondMin)
      broken.push(
        `${name}: ${megabytesPerSecond(move).toFixed(0)} MB/s, at least ${move.megabytesPerSecondMin} are wanted`,
      )
    for (const [what, value] of Object.entries(imbalance)) {
      if (value > IMBALANCE_MAX) broken.push(`${name}: imbalance of ${what} ${value.toFixed(3)}`)
    }
    const copiesRatio = (moved.copies + begunAnew) / Math.max(1, ideal.copies)
    if (copiesRatio > MOVED_MAX)
      broken.push(`${name}: ${copiesRatio.toFixed(2)} times the copies of the ideal`)
    const bytesRatio = moved.bytes / Math.max(1, ideal.bytes)
    if (bytesRatio > MOVED_MAX) broken.push(`${name}: ${bytesRatio.toFixed(2)} times the bytes of the ideal`)
    if (!isWell) broken.push(`${name}: cluster check says: ${check}`)
  }
  return broken
}

function megabytesPerSecond({ moved, copyingSeconds }: MoveFigures): number {
  return moved.bytes / 1e6 / Math.max(0.001, copyingSeconds)
}

export function reportOf(
  about: Pick<RebalanceReport, 'entries' | 'valueBytes' | 'maxPerSecond' | 'perSecond'>,
  samples: LoadSamples,
  moves: readonly MoveFigures[],
  names: { readonly before: string; readonly during: readonly string[] },
): RebalanceReport {
  const phases = samples.phases.map(phaseFigures)
  const { errors, timeline } = samples
  const broken = brokenLimits(phases, moves, names.before, names.during)
  return { ...about, phases, moves, errors, timeline, broken }
}

export function render(report: RebalanceReport): string[] {
  const { phases, moves, errors, maxPerSecond, perSecond, broken } = report
  const most = maxPerSecond === undefined ? '' : ` of at most ${Math.round(maxPerSecond)}`
  return [
    `${report.entries} entries of ${report.valueBytes} bytes, ${Math.round(perSecond)}${most} calls per second`,
    '',
    ...table([
      [
        'phase',
        's',
        'reads',
        'p50 ms',
        'p99 ms',
        'p99.9 ms',
        'max ms',
        'set p99 ms',
        'driver late p99',
        'errors',
      ],
      ...phases.map((phase) => [
        phase.name,
        phase.seconds.toFixed(1),
        String(phase.reads),
        ...[phase.p50Us, phase.p99Us, phase.p999Us].map(msOf),
        phase.maxMs.toFixed(1),
        ...[phase.writeP99Us, phase.lateP99Us].map(msOf),
        String(phase.errors),
      ]),
    ]),
    '',
    ...table([
      [
        ...['move', 's', 'copying s', 'MB/s', 'copies', 'ideal', 'begun anew', 'MB', 'ideal'],
        ...['max/mean copies', 'primaries', 'bytes'],
      ],
      ...moves.map((move) => [
        move.name,
        ...[move.seconds, move.copyingSeconds, megabytesPerSecond(move)].map((one) => one.toFixed(1)),
        String(move.moved.copies),
        move.ideal.copies.toFixed(0),
        String(move.begunAnew),
        ...[move.moved.bytes, move.ideal.bytes].map((bytes) => (bytes / 1e6).toFixed(1)),
        ...[move.imbalance.copies, move.imbalance.primaries, move.imbalance.bytes].map((ratio) =>
          ratio.toFixed(3),
        ),
      ]),
    ]),
    ...moves.map(({ name, check }) => `${name}: cluster check: ${check}`),
    ...(Object.keys(errors).length === 0 ? [] : [`errors: ${JSON.stringify(errors)}`]),
    ...broken.map((limit) => `BROKEN ${limit}`),
  ]
}

function histogramOf(sparse: SparseHistogram): LatencyHistogram {
  const histogram = new LatencyHistogram()
  histogram.add(sparse)
  return histogram
}

function msOf(us: number): string {
  return (us / 1000).toFixed(2)
}
