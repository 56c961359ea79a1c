/**
 * Tests that the random simulation detects disabled safety rules. This file covers only rules for which a few seeds are
 * enough. Run `npm run simulate -- --mutations` to check all rules.
 */

import { describe, expect, it } from 'vitest'
import type { Rule } from '../../../src/kernel/rule-switch.ts'
import { PLAIN } from '../harness/scenario.ts'
import { simulate } from '../harness/simulation.ts'

const SEEDS_MAX = 60
const RULES: readonly Rule[] = ['read-under-lease', 'takeover-hears-all']

describe('a simulation with a safety rule disabled', () => {
  it.each(RULES)('reports violations without the rule %s', async (rule) => {
    for (let seed = 1; seed <= SEEDS_MAX; seed++) {
      const { violations } = await simulate(seed, { brokenRules: new Set([rule]), scenario: PLAIN })
      if (violations.length > 0) return
    }
    expect.fail(`${SEEDS_MAX} seeds noticed nothing`)
  })
})
