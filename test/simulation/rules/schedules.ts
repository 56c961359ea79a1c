/**
 * Collects the scripted fault scenarios ("schedules") for all safety rules of the protocol. Each scenario fails if a
 * rule that it tests is disabled.
 */

import { RULES, type Rule } from '../../../src/kernel/rule-switch.ts'
import { FALSE_CLAIM_SCHEDULES } from './false-claims.ts'
import { HUNG_NODE_SCHEDULES } from './hung-nodes.ts'
import { INVALIDATION_STAMP_SCHEDULES } from './invalidation-stamps.ts'
import { LEARNER_SCHEDULES } from './learners.ts'
import { LEASE_SCHEDULES } from './leases.ts'
import { LOADING_SCHEDULES } from './loading.ts'
import { LOCK_SCHEDULES } from './locks.ts'
import { MEMORY_SCHEDULES } from './memory.ts'
import { MESSAGE_SCHEDULES } from './messages.ts'
import { NEAR_SCHEDULES } from './near.ts'
import { OPERATION_SCHEDULES } from './operations.ts'
import { ORDER_SCHEDULES } from './order.ts'
import { PROCESS_SCHEDULES } from './processes.ts'
import { REPLACED_PRIMARY_SCHEDULES } from './replaced-primaries.ts'
import type { Schedule } from './schedule.ts'
import { SET_SCHEDULES } from './sets.ts'
import { SILENCE_SCHEDULES } from './silence.ts'
import { SITE_SCHEDULES } from './sites.ts'
import { STORE_SCHEDULES } from './stores.ts'
import { TAG_SCHEDULES } from './tags.ts'
import { TAKEOVER_SCHEDULES } from './takeovers.ts'

export const SCHEDULES: readonly Schedule[] = [
  ...PROCESS_SCHEDULES,
  ...TAKEOVER_SCHEDULES,
  ...SET_SCHEDULES,
  ...LEASE_SCHEDULES,
  ...REPLACED_PRIMARY_SCHEDULES,
  ...LEARNER_SCHEDULES,
  ...OPERATION_SCHEDULES,
  ...LOADING_SCHEDULES,
  ...TAG_SCHEDULES,
  ...INVALIDATION_STAMP_SCHEDULES,
  ...SILENCE_SCHEDULES,
  ...MESSAGE_SCHEDULES,
  ...NEAR_SCHEDULES,
  ...LOCK_SCHEDULES,
  ...HUNG_NODE_SCHEDULES,
  ...MEMORY_SCHEDULES,
  ...FALSE_CLAIM_SCHEDULES,
  ...STORE_SCHEDULES,
  ...SITE_SCHEDULES,
  ...ORDER_SCHEDULES,
]

/** Returns the fault scenarios that fail when `rule` is disabled. */
export function schedulesOf(rule: Rule): readonly Schedule[] {
  return SCHEDULES.filter((schedule) => schedule.rules.includes(rule))
}

/** Returns the safety rules that no fault scenario tests. */
export function rulesWithoutSchedule(): Rule[] {
  return RULES.filter((rule) => schedulesOf(rule).length === 0)
}
