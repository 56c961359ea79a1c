/** Registers the maintenance jobs: cleanup, compaction and rebalancing. */

import type { NodeContext } from '../node-context.ts'
import type { NodeModule } from '../node-module.ts'
import { CLEANUP, cleanupHandler, cleanupJob } from './cleanup.ts'
import { COMPACT, compactHandler, compactJob } from './compact.ts'
import { rebalanceJob } from './rebalance-job.ts'

export function maintenanceModule(node: NodeContext): NodeModule {
  const { control, jobs } = node
  const { calls } = control
  const { clock, scheduler, work } = node.ports
  const topology = () => control.topology
  const plane = () => node.dataPlane
  return {
    start: () => {
      calls.serve(CLEANUP, cleanupHandler({ clock, work, plane }))
      calls.serve(COMPACT, compactHandler(clock, work, plane))
      jobs.register(cleanupJob({ calls, scheduler, topology }, clock))
      jobs.register(compactJob({ calls, scheduler, topology }))
      jobs.register(rebalanceJob({ topology, submit: (change) => control.submit(change) }))
    },
  }
}
