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
  [425, 'no conflict is raised between two values that a third has replaced'],
]
/** In some of these no value travels. */
const PINNED_UPHEAVALS: readonly (readonly [seed: number, what: string])[] = [
  [2658, 'a former source refuses to send copies'],
  [4379, 'a status call to a cluster that is replaced does not say that the client is closed'],
  [4720, 'a value that the other site has cleared is in no conflict'],
  [10382, 'deletes travel from the moment that the addition of a site has ended'],
  [10444, 'the expiry of another site does not extend a load in the mode invalidate'],
  [11608, 'the operator goes on when a node dies during its call'],
  [12541, 'a tag invalidation that two senders bring is counted once'],
  [22805, 'a new site is not sent values from before its addition'],
  [22956, 'what a site stores while it is being added does not stay there alone'],
]

/** Rules whose absence shows within a few seeds. `--sites --mutations` tries all. */
const BROKEN: readonly Rule[] = [
  'site-logs-absent-delete',
  'site-import-ends-loads',
  'site-reads-backlog',
  'site-loads-stay',
]
const SEEDS = Array.from({ length: 40 }, (_, i) => 1 + i)

describe('sites under faults', () => {
  it.each(PINNED)('seed %i: %s', async (seed) => {
    const { violations, errors } = await simulateSites(seed)
    expect(violations).toEqual([])
    expect(errors.get('values from another site')).toBeGreaterThan(0)
  })

  it.each(PINNED_UPHEAVALS)('seed %i: %s', async (seed) => {
    expect((await simulateSites(seed)).violations).toEqual([])
  })

  describe.runIf(isFull)('in a batch', () => {
    const sum = new Map<string, number>()

    it.each(SEEDS)('seed %i holds every invariant', async (seed) => {
      const { violations, errors } = await simulateSites(seed)
      expect(violations).toEqual([])
      for (const [event, count] of errors) sum.set(event, (sum.get(event) ?? 0) + count)
    })

    it('have met every event', () => {
      expect(missingEvents(sum)).toEqual([])
    })
  })

  it.runIf(isFull).each(BROKEN)('fail without %s', async (rule) => {
    const brokenRules = new Set([rule])
    let violations: readonly string[] = []
    for (const seed of SEEDS)
      if (violations.length === 0) ({ violations } = await simulateSites(seed, { brokenRules }))
    expect(violations).not.toEqual([])
  })

  it.runIf(isFull)('replay event by event', async () => {
    const [first, second] = [await simulateSites(2), await simulateSites(2)]
    expect(second.traceHash).toBe(first.traceHash)
    expect(second.errors).toEqual(first.errors)
  })
})
