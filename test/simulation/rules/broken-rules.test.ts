/**
 * Shows why each safety rule of the protocol is needed. Each scripted fault scenario in test/simulation/rules must pass
 * with all rules enabled, and must fail when a rule that it tests is disabled.
 */

import { describe, expect, it } from 'vitest'
import { isFull } from '../../support/runner/test-size.ts'
import { rulesWithoutSchedule, SCHEDULES } from './schedules.ts'

describe.each(SCHEDULES.map((schedule) => [schedule.what, schedule] as const))('%s', (_, schedule) => {
  it('the scenario passes when all safety rules are enabled', async () => {
    expect(await schedule.run(undefined)).toBeUndefined()
  })

  it.runIf(isFull).each(schedule.rules)(
    'the scenario fails when the safety rule %s is disabled',
    async (rule) => {
      expect(await schedule.run(new Set([rule]))).toBeTypeOf('string')
    },
  )
})

describe('the rules of the protocol', () => {
  it('every rule is covered by a scripted fault scenario', () => {
    expect(rulesWithoutSchedule()).toEqual([])
  })
})
