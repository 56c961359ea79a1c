/**
 * Connects the admin client to a test cluster. It supports the calls for the cluster, its nodes, regions and groups.
 */

import { Admin } from '../../src/admin/admin.ts'
import { EveryNode } from '../../src/admin/every-node.ts'
import { CacheError } from '../../src/kernel/errors.ts'
import { AdminRouter } from '../../src/node/admin/admin-router.ts'
import { type AdminPorts, AdminService } from '../../src/node/admin/admin-service.ts'
import { failoverAdmin } from '../../src/node/admin/failover-admin.ts'
import { groupsAdmin } from '../../src/node/admin/groups-admin.ts'
import type { NodeCore } from '../../src/node/node-core.ts'
import type { TestCluster, TestNode } from '../../src/testing/test-cluster.ts'
import type { AdminApi } from '../../src/wire/services/admin.ts'

/**
 * @param asksOthers whether cluster checks also request reports from the other nodes. If so, the test must advance
 * virtual time for a check to complete.
 */
export function apiOf(
  { admin: control, conditions, options, ports }: NodeCore,
  asksOthers = false,
): AdminApi {
  const router = new AdminRouter()
  const reports: Pick<AdminPorts, 'survey' | 'dangers'> = {
    survey: (topology) => conditions.findings(topology),
    dangers: (topology, probe) => conditions.dangers(topology, probe),
  }
  router.register(new AdminService({ ...ports, ...(asksOthers && reports), control, nodeId: options.nodeId }))
  router.register(groupsAdmin(control))
  router.register(failoverAdmin(control))
  return router.api
}

/** @param asked the candidate nodes for admin calls. Each call goes to the first of them that is running. */
export function adminOf(
  cluster: TestCluster,
  asked: readonly TestNode[] = cluster.nodes,
  asksOthers = false,
): Admin {
  const call = async (method: keyof AdminApi, request: object): Promise<object> => {
    const core = asked.find((node) => node.core !== undefined)?.core
    if (core === undefined) throw new CacheError('UNAVAILABLE', 'no node answers')
    return apiOf(core, asksOthers)[method](request as never)
  }
  const nodes = new EveryNode((address) => ({ address, call, close: () => {} }), ['any:1'], 5000)
  return new Admin({ nodes, clock: cluster.time, scheduler: cluster.time })
}
