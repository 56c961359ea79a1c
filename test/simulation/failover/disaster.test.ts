import { expect, it } from 'vitest'
import { isFull } from '../../support/runner/test-size.ts'
import { disaster } from '../harness/disaster.ts'

const SEEDS = 4

it.runIf(isFull)(
  'a cluster recovers exactly the data in its snapshots each time all its nodes go down',
  async () => {
    let found = 0
    let rolledBack = 0
    let verified = 0
    for (let seed = 1; seed <= SEEDS; seed++) {
      const report = await disaster(seed)
      expect(report.violations, `seed ${seed}`).toEqual([])
      found += report.found
      rolledBack += report.rolledBack
      verified += report.verified
    }
    expect(found).toBeGreaterThan(30 * SEEDS)
    expect(rolledBack).toBeGreaterThan(8 * SEEDS)
    expect(verified).toBeGreaterThan(SEEDS)
  },
)
