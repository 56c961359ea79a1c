/**
 * Formats the results of `npm run bench -- shop` as text. The report shows the measurements, and states whether each
 * goal was met.
 */

import { BROWSERS } from './customers.ts'
import type { Figures } from './meter.ts'
import type { PeerCopies } from './options.ts'
import type { PeerResult } from './peer-run.ts'
import type { Plan } from './plan.ts'
import type { RingcacheResult, Sample } from './ringcache-run.ts'
import { FAULTS } from './witness.ts'

export interface Goal {
  readonly name: string
  readonly isMet: boolean
  readonly found: string
}

const RESIDENT_MAX = 1.15
/**
 * The allowed growth of peak resident memory from the first to the last quarter of the run, as a fraction of the memory
 * limit.
 */
const GROWTH_MAX = 0.05
const HIT_RATIO_GAP_MAX = 0.02
/**
 * The Redis setups that ringcache is compared with. `speedMin` is the goal for ringcache's requests per second, as a
 * multiple of the setup's rate.
 */
export const PEERS: Readonly<Record<PeerCopies, { readonly title: string; readonly speedMin: number }>> = {
  1: { title: 'Redis, 1 copy', speedMin: 0.8 },
  3: { title: 'Redis, 3 copies', speedMin: 1 },
}

const ROWS: readonly (readonly [string, (figures: Figures) => string])[] = [
  ['seconds', ({ seconds }) => seconds.toFixed(0)],
  ['requests/s', ({ requestsPerSecond }) => requestsPerSecond.toFixed(0)],
  ['p50 ms', ({ p50Ms }) => p50Ms.toFixed(1)],
  ['p99 ms', ({ p99Ms }) => p99Ms.toFixed(1)],
  ['longest ms', ({ longestMs }) => longestMs.toFixed(0)],
  ['queries per 1,000 requests', ({ queries }) => queries.toFixed(1)],
  ['hit ratio', ({ hitRatio }) => percent(hitRatio)],
  ['CPU µs/request: shop', ({ shopCpuUs }) => shopCpuUs.toFixed(0)],
  ['CPU µs/request: servers', ({ serverCpuUs }) => serverCpuUs.toFixed(0)],
]

export function goalsOf(plan: Plan, ours: RingcacheResult, peers: readonly PeerResult[]): Goal[] {
  const faults = FAULTS.reduce((sum, fault) => sum + ours.faults[fault], 0)
  const peak = (samples: readonly Sample[]): number =>
    Math.max(...samples.map(({ residentBytes }) => Math.max(...residentBytes))) / plan.memoryBytes
  const quarter = Math.ceil(ours.samples.length / 4)
  const [first, last] = [peak(ours.samples.slice(0, quarter)), peak(ours.samples.slice(-quarter))]
  const goals: Goal[] = [
    { name: 'no fault that a customer notices', isMet: faults === 0, found: `${faults}` },
    {
      name: `resident memory within ${RESIDENT_MAX} × the limit`,
      isMet: peak(ours.samples) <= RESIDENT_MAX,
      found: `at most ${peak(ours.samples).toFixed(2)} ×`,
    },
    {
      name: 'resident memory flat',
      isMet: last - first <= GROWTH_MAX,
      found: `at most ${first.toFixed(2)} × in the first quarter, ${last.toFixed(2)} × in the last`,
    },
    {
      name: `hit ratio within ${100 * HIT_RATIO_GAP_MAX} points of an ideal LRU`,
      isMet: ours.idealHitRatio - ours.whole.hitRatio <= HIT_RATIO_GAP_MAX,
      found: `${percent(ours.whole.hitRatio)} against ${percent(ours.idealHitRatio)}`,
    },
  ]
  return [...goals, ...peers.flatMap((peer) => goalsAgainst(peer, ours.compared))]
}

function goalsAgainst({ copies, compared }: PeerResult, ours: Figures): Goal[] {
  const { title, speedMin } = PEERS[copies]
  const queries = ours.queries / compared.queries
  const speed = ours.requestsPerSecond / compared.requestsPerSecond
  return [
    { name: `no more queries than on ${title}`, isMet: queries <= 1, found: `${queries.toFixed(2)} ×` },
    {
      name: `${speedMin} × the requests/s on ${title}`,
      isMet: speed >= speedMin,
      found: `${speed.toFixed(2)} ×`,
    },
  ]
}

export function render(plan: Plan, ours: RingcacheResult, peers: readonly PeerResult[]): string[] {
  const { catalogue, memoryBytes } = plan
  const { three, four } = ours.capacity
  return [
    `${catalogue.products} products with ${mebibytes(catalogue.bytes)} of pages, popularity ${catalogue.popularity}, ` +
      `${mebibytes(memoryBytes)} per copy, ${BROWSERS} browsers, Node.js ${process.version}`,
    ours.events.join(', '),
    '',
    row('', ...peers.map(({ copies }) => PEERS[copies].title), 'ringcache', 'with failures'),
    ...ROWS.map(([name, of]) =>
      row(name, ...peers.map(({ compared }) => of(compared)), of(ours.compared), of(ours.whole)),
    ),
    ...FAULTS.map((fault) =>
      row(`${fault}s`, ...peers.map(({ faults }) => faults[fault]), '', ours.faults[fault]),
    ),
    '',
    `Capacity: ${three.pages} pages on three nodes (${percent(three.pageBytes / memoryBytes)} of the limit), ${four.pages} on four.`,
    `An ideal LRU with the whole limit for pages would hit ${percent(ours.limitHitRatio)}.`,
    '',
    ...goalsOf(plan, ours, peers).map(
      ({ name, isMet, found }) => `${isMet ? 'met   ' : 'MISSED'}  ${name}: ${found}`,
    ),
    ...ours.examples,
  ]
}

/**
 * Formats the comparison as a table with one column per cache.
 * @param columns the figures of each cache
 */
export function renderComparison(
  columns: readonly {
    readonly title: string
    readonly summary: Figures
    readonly faults: PeerResult['faults']
  }[],
): string[] {
  return [
    row('all turns', ...columns.map(({ title }) => title)),
    ...ROWS.map(([name, of]) => row(name, ...columns.map(({ summary }) => of(summary)))),
    ...FAULTS.map((fault) => row(`${fault}s`, ...columns.map(({ faults }) => faults[fault]))),
  ]
}

function row(name: string, ...cells: readonly (string | number)[]): string {
  return name.padEnd(28) + cells.map((cell) => String(cell).padStart(17)).join('')
}

function percent(share: number): string {
  return `${(100 * share).toFixed(1)} %`
}

function mebibytes(bytes: number): string {
  return `${Math.round(bytes / 2 ** 20)} MiB`
}
