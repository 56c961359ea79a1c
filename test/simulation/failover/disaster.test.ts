import { expect, it } from 'vitest'
import { isFull } from '../../support/runner/test-size.ts'
import { disaster } from '../harness/disaster.ts'

const SEEDS = 4

it.runIf(isFull)(
  'each time all nodes go down, only a region with keepAfterLoss gets old values from the snapshots',
  async () => {
    let found = 0
    let resumed = 0
    let rolledBack = 0
    let verified = 0
    for (let seed = 1; seed <= SEEDS; seed++) {
      const report = await disaster(seed)
      expect(report.violations, `seed ${seed}`).toEqual([])
      found += report.found
      resumed += report.resumed
      rolledBack += report.rolledBack
      verified += report.verified
    }
    expect(found).toBeGreaterThan(30 * SEEDS)
    expect(resumed).toBeGreaterThan(0)
    expect(rolledBack).toBeGreaterThan(8 * SEEDS)
    expect(verified).toBeGreaterThan(SEEDS)
  },
)
