/** Registers the maintenance jobs: cleanup, compaction and rebalancing. */

import type { NodeContext } from '../node-context.ts'
import type { NodeModule } from '../node-module.ts'
import { cleanupJob, serveCleanup } from './cleanup.ts'
import { compactJob, serveCompaction } from './compact.ts'
import { rebalanceJob } from './rebalance-job.ts'

export function maintenanceModule(node: NodeContext): NodeModule {
  const { control, jobs } = node
  const { calls } = control
  const { clock, scheduler, work } = node.ports
  const topology = () => control.topology
  const plane = () => node.dataPlane
  return {
    start: () => {
      serveCleanup(calls, { clock, work, plane })
      serveCompaction(calls, clock, work, plane)
      jobs.register(cleanupJob({ calls, scheduler, topology }, clock))
      jobs.register(compactJob({ calls, scheduler, topology }))
      jobs.register(rebalanceJob({ topology, submit: (change) => control.submit(change) }))
    },
  }
}
