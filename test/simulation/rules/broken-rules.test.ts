/**
 * Shows why each safety rule of the protocol is needed. Each scripted schedule in test/simulation/rules must pass with
 * its rules enabled, and must fail when one of them is disabled.
 */

import { describe, expect, it } from 'vitest'
import { isFull } from '../../support/runner/test-size.ts'
import { rulesWithoutSchedule, SCHEDULES } from './schedules.ts'

describe.each(SCHEDULES.map((schedule) => [schedule.what, schedule] as const))('%s', (_, schedule) => {
  it('holds when all rules are enabled', async () => {
    expect(await schedule.run(undefined)).toBeUndefined()
  })

  it.runIf(isFull).each(schedule.rules)('is violated when the rule %s is disabled', async (rule) => {
    expect(await schedule.run(new Set([rule]))).toBeTypeOf('string')
  })
})

describe('the rules of the protocol', () => {
  it('each have a scripted fault scenario that fails without the rule', () => {
    expect(rulesWithoutSchedule()).toEqual([])
  })
})
