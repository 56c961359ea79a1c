import { expect, it } from 'vitest'
import { sized } from '../../support/runner/test-size.ts'
import { simulateTable } from '../harness/table-simulation.ts'

it('a table-backed region loses no acknowledged field and restores no deleted field under random faults', async () => {
  let writes = 0
  const runs = sized(1, 12)
  for (let seed = 1; seed <= runs; seed++) {
    const { violations, errors } = await simulateTable(seed)
    expect(violations, `seed ${seed}`).toEqual([])
    writes += errors.get('writes') ?? 0
  }
  expect(writes).toBeGreaterThan(20 * runs)
})
