/** Lists the scenarios of the table of costs: each kind of work under each of its conditions. */

import { CALL_SCENARIOS } from './calls.ts'
import { EVICTION_SCENARIOS, LONG_WORK_SCENARIOS } from './long-work.ts'
import type { Conditions, Scenario, Work } from './scenario.ts'

function combine(
  works: Readonly<Record<string, Work>>,
  variants: Readonly<Record<string, Conditions>>,
): [string, Scenario][] {
  return Object.entries(works).flatMap(([name, work]) =>
    Object.entries(variants).map(([variant, conditions]): [string, Scenario] => [
      `${name}${variant}`,
      { ...work, ...conditions },
    ]),
  )
}

export const SCENARIOS: ReadonlyMap<string, Scenario> = new Map([
  ...combine(CALL_SCENARIOS, {
    '': {},
    ', full nodes, many clients': { isFull: true, hasManyClients: true },
  }),
  ...combine(LONG_WORK_SCENARIOS, {
    '': {},
    ', light traffic': { hasLightTraffic: true },
    ', full nodes': { isFull: true },
  }),
  ...Object.entries(EVICTION_SCENARIOS),
])
