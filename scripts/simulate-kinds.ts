/**
 * The kinds of runs of `npm run simulate`:
 * - `cache` simulates one cluster under faults.
 * - `copies` simulates the routine operation of a cluster.
 * - `stores` simulates a region with a database.
 * - `sites` simulates several linked clusters.
 * - `steady` simulates steady traffic without faults.
 * - `planned` simulates the same traffic during planned operations.
 */

import { simulateCopies } from '../test/simulation/harness/copy-simulation.ts'
import { withRestarts } from '../test/simulation/harness/restart-simulation.ts'
import { simulate } from '../test/simulation/harness/simulation.ts'
import { withOrderlyStops } from '../test/simulation/harness/stop-simulation.ts'
import { simulateStore } from '../test/simulation/harness/store-simulation.ts'
import { simulateSites } from '../test/simulation/sites/simulation.ts'
import { simulatePlanned, simulateSteady } from '../test/simulation/steady/simulation.ts'

export type RunKind = 'cache' | 'copies' | 'stores' | 'sites' | 'steady' | 'planned'

export const SIMULATIONS: Readonly<Record<RunKind, typeof simulate>> = {
  cache: withOrderlyStops(withRestarts(simulate), { hasSites: false }),
  copies: simulateCopies,
  stores: simulateStore,
  sites: withOrderlyStops(simulateSites, { hasSites: true }),
  steady: simulateSteady,
  planned: simulatePlanned,
}
