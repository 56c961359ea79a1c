/**
 * Checks the hit ratios that `region advise` estimates for several region sizes, by replaying request traces at each
 * size. Also measures the CPU cost of the key sampling behind the estimates.
 */

import { join } from 'node:path'
import { roundedSize } from '../src/kernel/text/unit-text.ts'
import { SIZE_FACTORS } from '../src/wire/services/admin-curves.ts'
import { CommandLine } from '../test/harness/command-line.ts'
import { table } from '../test/harness/table.ts'
import { kvcacheTrace } from './advise/kvcache.ts'
import { replay, type Trace } from './advise/replay.ts'
import { readTrace } from './trace.ts'

const HELP = `npm run bench -- advise --traces DIR [--seeds N]
  --traces DIR   folder with OLTP, web12, corda and loop (.keys.gz), and kvcache_reg.pop.json and .sizes.json
  --seeds N      hash keys to try, each of which samples other keys (default 2)
Exits with 1 if an estimate is missing, or more than 3 points off.`

const POINTS_MAX = 3
const PER_SECOND = 50_000
const COST_RATES = [10_000, 50_000, 200_000]
const COST_ROUNDS = 3

type Size = { readonly sizeBytes: number; readonly maxEntries: number }

const entries = (maxEntries: number): Size => ({ sizeBytes: 0, maxEntries })

export async function run(args: readonly string[]): Promise<number> {
  const given = new CommandLine(args, HELP)
  const folder = given.text('traces')
  const seeds = Number(given.text('seeds') ?? 2)
  if (given.has('help') || folder === undefined || !(seeds >= 1)) {
    console.log(HELP)
    return given.has('help') ? 0 : 2
  }
  const trace = (name: string): Trace => ({ name, keys: readTrace(join(folder, `${name}.keys.gz`)) })
  const oltp = trace('OLTP')
  const cases: [Trace, Size][] = [
    [oltp, entries(1000)],
    [oltp, entries(10_000)],
    [kvcacheTrace(folder, 1_000_000), { sizeBytes: 8 * 2 ** 20, maxEntries: 0 }],
    [trace('loop'), entries(750)],
    [trace('corda'), entries(200)],
    [trace('web12'), entries(1500)],
  ]
  const rows = [['trace', 'size', 'nodes', 'half', 'present', 'twice', 'four times', 'worst', 'memory']]
  let worst = 0
  for (const [at, [one, size]] of cases.entries()) {
    console.error(`replaying ${one.name} (${at + 1} of ${cases.length})`)
    for (const nodes of [1, 3]) {
      const { points, cells } = compare(one, size, nodes, seeds)
      worst = Math.max(worst, points)
      rows.push([one.name, String(size.maxEntries || roundedSize(size.sizeBytes)), String(nodes), ...cells])
    }
  }
  console.log(`Hit ratios in percent, true / estimated, at ${PER_SECOND} reads per second`)
  console.log(table(rows).join('\n'))
  console.log(`\nCost on one node: OLTP at 10000 entries, the fastest of ${COST_ROUNDS} rounds`)
  console.log(table(costRows(oltp)).join('\n'))
  return worst <= POINTS_MAX ? 0 : 1
}

/**
 * Compares the estimated and true hit ratios for one trace, with several random seeds. The table cells show the
 * estimates for the first seed, and the largest error over all seeds.
 */
function compare(
  trace: Trace,
  size: Size,
  nodes: number,
  seeds: number,
): { points: number; cells: string[] } {
  const runs = Array.from({ length: seeds }, (_, seed) =>
    replay(trace, { ...size, nodes, perSecond: PER_SECOND, seed }),
  )
  const truths = SIZE_FACTORS.map((factor) => {
    const scaled = { sizeBytes: size.sizeBytes * factor, maxEntries: size.maxEntries * factor }
    const known = factor === 1 ? runs[0] : undefined
    return 100 * (known ?? replay(trace, { ...scaled, nodes, perSecond: 0, seed: 0 })).hitRatio
  })
  const estimates = runs.map(({ advice }) => advice?.sizes.map(({ hitRatio }) => 100 * hitRatio) ?? [])
  const errors = estimates.flatMap((one) =>
    truths.map((truth, at) => Math.abs((one[at] ?? Number.POSITIVE_INFINITY) - truth)),
  )
  const points = Math.max(...errors)
  const pairs = truths.map((truth, at) => `${truth.toFixed(1)} / ${estimates[0]?.[at]?.toFixed(1) ?? 'none'}`)
  const worst = Number.isFinite(points) ? points.toFixed(1) : 'no estimate'
  const bytes = Math.max(...runs.map(({ sampleBytes }) => sampleBytes))
  return { points, cells: [...pairs, worst, roundedSize(bytes)] }
}

function costRows(trace: Trace): string[][] {
  const fastestNs = new Map<number, number>()
  for (let round = 0; round < COST_ROUNDS; round++) {
    for (const perSecond of [0, ...COST_RATES]) {
      const { cpuNs } = replay(trace, { ...entries(10_000), nodes: 1, perSecond, seed: 0 })
      fastestNs.set(perSecond, Math.min(cpuNs, fastestNs.get(perSecond) ?? cpuNs))
    }
  }
  const rows = COST_RATES.map((perSecond) => {
    const ns = (fastestNs.get(perSecond) ?? 0) - (fastestNs.get(0) ?? 0)
    return [String(perSecond), ns.toFixed(0), `${((100 * ns * perSecond) / 1e9).toFixed(2)} %`]
  })
  return [['reads per second', 'ns per read', 'of a core'], ...rows]
}
