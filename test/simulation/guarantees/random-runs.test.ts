/**
 * Runs complete clusters under random faults. No test here relies on a particular seed reaching a particular case,
 * because scripted scenarios cover the known cases.
 */

import { execFileSync } from 'node:child_process'
import path from 'node:path'
import { describe, expect, it } from 'vitest'
import { isFull } from '../../support/runner/test-size.ts'
import { addCoverage, missingCoverage, noCoverage } from '../harness/coverage.ts'
import { ANY_SIZE } from '../harness/scenario.ts'
import { simulate } from '../harness/simulation.ts'
import { simulateStore } from '../harness/store-simulation.ts'

/**
 * The minimum number of seeds to run. The test runs more seeds, up to `SEEDS_MAX`, until `missingCoverage` reports that
 * the runs have covered every required situation.
 */
const SEEDS_MIN = 12
const SEEDS_MAX = 100

const root = path.resolve(import.meta.dirname, '../../..')

/** Runs the seed in a separate process, and returns the hash of its trace. */
function traceHashInChildProcess(seed: number): string | undefined {
  const script = `import { simulate } from './test/simulation/harness/simulation.ts'
    simulate(${seed}).then((report) => console.log('trace ' + report.traceHash))`
  const output = execFileSync(process.execPath, ['--input-type=module', '-e', script], {
    cwd: root,
    encoding: 'utf8',
  })
  return /trace ([0-9a-f]{16})/.exec(output)?.[1]
}

it.for(isFull ? [1, 2, 3] : [3])(
  'three nodes keep every invariant under the faults of seed %i',
  async (seed) => {
    const { violations, coverage } = await simulate(seed, { limits: { ...ANY_SIZE, nodesMax: 3 } })
    expect(violations).toEqual([])
    expect(coverage.faults).toBeGreaterThan(0)
  },
)

describe.runIf(isFull)('a cluster on virtual time, under faults', () => {
  it('keeps every invariant across a series of random runs', async () => {
    const sum = noCoverage()
    const traces = new Set<string>()
    let runs = 0
    while (runs < SEEDS_MIN || (runs < SEEDS_MAX && missingCoverage(sum).length > 0)) {
      const seed = ++runs
      const { violations, coverage, traceHash } = await simulate(seed)
      expect(violations, `seed ${seed}`).toEqual([])
      // Expect fewer operations than planned, because a run with frequent faults may reach its time limit first.
      expect(coverage.operations, `seed ${seed}`).toBeGreaterThanOrEqual(200)
      expect(coverage.faults, `seed ${seed}`).toBeGreaterThanOrEqual(5)
      addCoverage(sum, coverage)
      traces.add(traceHash)
    }
    expect(traces.size).toBe(runs)
    expect(sum.operations).toBeGreaterThanOrEqual(runs * 300)
    expect(missingCoverage(sum)).toEqual([])
  })

  it('holds the invariants of write-through and write-behind, with and without a data loss', async () => {
    let rows = 0
    for (let seed = 101; seed <= 112; seed++) {
      const { violations, errors } = await simulateStore(seed)
      expect(violations, `seed ${seed}`).toEqual([])
      rows += errors.get('rows') ?? 0
    }
    expect(rows).toBeGreaterThan(0)
  })

  it('replays a seed identically, both in this process and in another process', async () => {
    const [first, second] = [await simulate(42), await simulate(42)]
    expect(second.history).toEqual(first.history)
    expect(second.coverage).toEqual(first.coverage)
    expect(second.traceHash).toBe(first.traceHash)
    expect(traceHashInChildProcess(42)).toBe(first.traceHash)
  })
})
