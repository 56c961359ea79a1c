/** Runs of the simulation of sites. `npm run simulate -- --sites --seed N --trace` shows one. */

import { describe, expect, it } from 'vitest'
import type { Rule } from '../../../src/kernel/rule-switch.ts'
import { isFull } from '../../support/test-size.ts'
import { missingEvents, simulateSites } from './simulation.ts'

/** Each has found a fault. */
const PINNED: readonly (readonly [number, string])[] = [
  [11, 'the first set after a gap in the stream of tags arrives as a value'],
  [12, 'a link goes on after a gap between two messages that arrive together'],
  [22, 'a site that has lost its memory sends while it grants no locks'],
]

/** With a seed in which the checks notice that it is broken. */
const BROKEN: readonly (readonly [Rule, number])[] = [
  ['site-loads-stay', 4],
  ['site-unsure-drops', 15],
]

describe('sites under faults', () => {
  it.each(PINNED)('seed %i: %s', async (seed) => {
    const { violations, errors } = await simulateSites(seed)
    expect(violations).toEqual([])
    expect(errors.get('values from another site')).toBeGreaterThan(0)
  })

  it.runIf(isFull)('hold every invariant in all modes, and meet every event', async () => {
    const sum = new Map<string, number>()
    for (let seed = 1; seed <= 40; seed++) {
      const { violations, errors } = await simulateSites(seed)
      expect(violations, `seed ${seed}`).toEqual([])
      for (const [event, count] of errors) sum.set(event, (sum.get(event) ?? 0) + count)
    }
    expect(missingEvents(sum)).toEqual([])
  })

  it.runIf(isFull).each(BROKEN)('fail without %s', async (rule, seed) => {
    const { violations } = await simulateSites(seed, { brokenRules: new Set([rule]) })
    expect(violations).not.toEqual([])
  })

  it.runIf(isFull)('replay event by event', async () => {
    const [first, second] = [await simulateSites(2), await simulateSites(2)]
    expect(second.traceHash).toBe(first.traceHash)
    expect(second.errors).toEqual(first.errors)
  })
})
