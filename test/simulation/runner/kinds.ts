/**
 * The kinds of runs of `npm run simulate`:
 * - `cache` simulates one cluster under faults.
 * - `copies` simulates the routine operation of a cluster.
 * - `stores` simulates a region with a database.
 * - `sites` simulates several linked clusters.
 * - `steady` simulates steady traffic without faults.
 * - `planned` simulates the same traffic during planned operations.
 * - `model` compares the results of all calls on entries with a reference model.
 */

import { simulateCopies } from '../harness/copy-simulation.ts'
import { withRestarts } from '../harness/restart-simulation.ts'
import { simulate } from '../harness/simulation.ts'
import { withOrderlyStops } from '../harness/stop-simulation.ts'
import { simulateStore } from '../harness/store-simulation.ts'
import { simulateModel } from '../model/simulation.ts'
import { simulateSites } from '../sites/simulation.ts'
import { simulatePlanned, simulateSteady } from '../steady/simulation.ts'

export type RunKind = 'cache' | 'copies' | 'stores' | 'sites' | 'steady' | 'planned' | 'model'

export const SIMULATIONS: Readonly<Record<RunKind, typeof simulate>> = {
  cache: withOrderlyStops(withRestarts(simulate), { hasSites: false }),
  copies: simulateCopies,
  stores: simulateStore,
  sites: withOrderlyStops(simulateSites, { hasSites: true }),
  steady: simulateSteady,
  planned: simulatePlanned,
  model: simulateModel,
}
