/** Registers the admin calls for the cluster, jobs, events and metrics, access rules and credentials. */

import type { NodeContext } from '../node-context.ts'
import type { NodeModule } from '../node-module.ts'
import type { ProcessContext } from '../process/process-context.ts'
import { survey } from '../process/survey.ts'
import { AccessAdmin } from './access-admin.ts'
import { AdminService } from './admin-service.ts'
import { CredentialsAdmin } from './credentials-admin.ts'
import { failoverAdmin } from './failover-admin.ts'
import { groupsAdmin } from './groups-admin.ts'
import { InspectionAdmin } from './inspection-admin.ts'
import { JobsAdmin } from './jobs-admin.ts'
import { ObservabilityAdmin } from './observability-admin.ts'
import { sitesAdmin } from './sites-admin.ts'

export function adminModule(node: NodeContext, host: ProcessContext): NodeModule {
  const { admin: control, ports } = node
  const { admin, configWatch } = host
  const clusterAdmin = new AdminService({
    ...ports,
    control,
    nodeId: node.options.nodeId,
    survey: (topology) => survey(node, host, topology),
    dangers: (topology, probe) => node.conditions.dangers(topology, probe),
  })
  const inspection = new InspectionAdmin(node)
  const accessTable = () => node.dataPlane?.access
  return {
    start: () => {
      admin.register(clusterAdmin)
      admin.register(failoverAdmin(control))
      admin.register(groupsAdmin(control))
      admin.register(sitesAdmin(control))
      admin.register(node.recovery)
      admin.register(node.replicaChecks)
      admin.register(inspection)
      admin.register(new JobsAdmin(node.jobs, ports.clock))
      admin.register(new ObservabilityAdmin(node))
      admin.register(
        new AccessAdmin({
          control,
          accessTable,
          requiresAuthentication: () => node.callers.requiresAuthentication,
        }),
      )
      admin.register(new CredentialsAdmin(control, ports.clock))
      clusterAdmin.start()
    },
    onTopology: (topology) => configWatch?.adopted(topology),
    close: () => {
      configWatch?.close()
      inspection.close()
      clusterAdmin.close()
    },
  }
}
