/**
 * Tests the replication layer alone under faults, with a single shared topology record in place of consensus. The
 * invariants must hold after every event, the clients' results must be linearizable, and all replicas must be in sync
 * at the end. Disabling a safety rule must cause a violation.
 */

import { describe, expect, it } from 'vitest'
import type { Rule } from '../../../src/kernel/rule-switch.ts'
import { runReplicas } from '../../support/replicas/run.ts'
import { isFull } from '../../support/runner/test-size.ts'

const SEEDS = Array.from({ length: 16 }, (_, i) => i + 1)

/**
 * The safety rules that cause a violation within a few random runs when they are disabled. broken-rules.test.ts tests
 * the other rules with scripted fault scenarios.
 */
const QUICKLY_DETECTED_RULES: readonly Rule[] = [
  'takeover-longest-log',
  'takeover-waits-for-leases',
  'set-majority',
]
const TRIES = 40

describe.runIf(isFull)('replicas under faults', () => {
  it('keep acknowledged writes, have one primary at a time, and end up fully in sync', async () => {
    let takeovers = 0
    let synced = 0
    for (const seed of SEEDS) {
      const report = await runReplicas(seed)
      expect(report.violations, `seed ${seed}`).toEqual([])
      takeovers += report.takeovers
      synced += report.synced
    }
    // Make sure that the runs really exercised takeovers and copies.
    expect(takeovers).toBeGreaterThan(SEEDS.length)
    expect(synced).toBeGreaterThan(SEEDS.length)
  })

  it.each(QUICKLY_DETECTED_RULES)('violate an invariant when the rule %s is disabled', async (rule) => {
    const brokenRules = new Set<Rule>([rule])
    for (let seed = 1; seed <= TRIES; seed++) {
      const { violations } = await runReplicas(seed, { brokenRules })
      if (violations.length > 0) return
    }
    throw new Error(`${TRIES} runs did not notice`)
  })
})
