/**
 * Runs the random simulation of linked sites. `npm run simulate -- --sites --seed N --trace` prints the events of one
 * run.
 */

import { describe, expect, it } from 'vitest'
import type { Rule } from '../../../src/kernel/rule-switch.ts'
import { isFull } from '../../support/runner/test-size.ts'
import { missingEvents, simulateSites } from './simulation.ts'

/**
 * The safety rules that cause a violation within a few seeds when they are disabled. `npm run simulate -- --sites
 * --mutations` checks all rules.
 */
const BROKEN: readonly Rule[] = ['site-logs-absent-delete', 'site-reads-backlog', 'site-loads-stay']
/** The minimum number of runs. More seeds follow, up to `SEEDS_MAX`, until every required event has occurred. */
const SEEDS_MIN = 24
const SEEDS_MAX = 100

describe.runIf(isFull)('sites under faults', () => {
  it('hold every invariant over enough seeds to cover every kind of event', async () => {
    const sum = new Map<string, number>()
    for (let seed = 1; seed <= SEEDS_MIN || (seed <= SEEDS_MAX && missingEvents(sum).length > 0); seed++) {
      const { violations, errors } = await simulateSites(seed)
      expect(violations, `seed ${seed}`).toEqual([])
      for (const [event, count] of errors) sum.set(event, (sum.get(event) ?? 0) + count)
    }
    expect(missingEvents(sum)).toEqual([])
  })

  it.each(BROKEN)('violate an invariant when the rule %s is disabled', async (rule) => {
    const brokenRules = new Set([rule])
    for (let seed = 1; seed <= SEEDS_MAX; seed++)
      if ((await simulateSites(seed, { brokenRules })).violations.length > 0) return
    expect.fail(`${SEEDS_MAX} seeds noticed nothing`)
  })

  it('behave identically in two runs of the same seed', async () => {
    const [first, second] = [await simulateSites(2), await simulateSites(2)]
    expect(second.traceHash).toBe(first.traceHash)
    expect(second.errors).toEqual(first.errors)
  })
})
