/** The kinds of runs of `npm run simulate`: one cluster, a region with a database behind it, or several sites. */

import { simulate } from '../test/simulation/harness/simulation.ts'
import { simulateStore } from '../test/simulation/harness/store-simulation.ts'
import { simulateSites } from '../test/simulation/sites/simulation.ts'

export type RunKind = 'cache' | 'stores' | 'sites'

export const SIMULATIONS: Readonly<Record<RunKind, typeof simulate>> = {
  cache: simulate,
  stores: simulateStore,
  sites: simulateSites,
}
