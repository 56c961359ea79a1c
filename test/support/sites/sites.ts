/** Wraps test clusters as sites, so that tests can pass them to the site procedures of `ringcache/admin`. */

import { Admin } from '../../../src/admin/admin.ts'
import { EveryNode } from '../../../src/admin/every-node.ts'
import { type AddSiteOptions, addSite } from '../../../src/admin/sites/add-site.ts'
import type { Site } from '../../../src/admin/sites/site.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { AdminRouter } from '../../../src/node/admin/admin-router.ts'
import { AdminService } from '../../../src/node/admin/admin-service.ts'
import { groupsAdmin } from '../../../src/node/admin/groups-admin.ts'
import { sitesAdmin } from '../../../src/node/admin/sites-admin.ts'
import type { TestCluster } from '../../../src/testing/test-cluster.ts'
import type { AdminApi } from '../../../src/wire/services/admin.ts'

/**
 * Returns an admin client for a test cluster. Its calls bypass the network. `before` runs ahead of each call, and can
 * throw to make the call fail.
 */
export function adminOf(cluster: TestCluster, before?: (method: keyof AdminApi) => void): Admin {
  const { time } = cluster
  const open = (address: string) => ({
    address,
    close: () => {},
    async call(method: keyof AdminApi, request: object, timeoutMs: number): Promise<object> {
      before?.(method)
      const core = cluster.nodes.find((node) => node.address === address)?.core
      if (core === undefined) throw new CacheError('UNAVAILABLE', `${address} is down`)
      const { admin: control, options, incarnation } = core
      const { nodeId } = options
      const router = new AdminRouter()
      router.register(new AdminService({ control, nodeId, clock: time, scheduler: time }))
      router.register(groupsAdmin(control))
      router.register(sitesAdmin(control))
      router.register({ getMetrics: async () => ({ nodeId, incarnation, families: core.metrics() }) })
      // The call needs a timeout, because a node that is killed during the call never answers.
      return new Promise((resolve, reject) => {
        const timer = time.after(timeoutMs, () => reject(new CacheError('TIMEOUT', `${address} is silent`)))
        router.api[method](request as never)
          .then(resolve, reject)
          .finally(() => timer.cancel())
      })
    },
  })
  const addresses = cluster.nodes.map(({ address }) => address)
  return new Admin({ nodes: new EveryNode(open, addresses, 5000), clock: time, scheduler: time })
}

export async function siteOf(name: string, cluster: TestCluster): Promise<Site> {
  const address = cluster.nodes.map((node) => node.address).join()
  return { name, address, admin: adminOf(cluster), cache: await cluster.connect({}, 'operator') }
}

/**
 * Links the clusters as sites, in the given order. The clusters must share one virtual clock. Unless `options` names
 * other regions, the region `default` is linked.
 */
export async function link(
  clusters: Readonly<Record<string, TestCluster>>,
  options: AddSiteOptions = {},
): Promise<Site[]> {
  const sites: Site[] = []
  for (const [name, cluster] of Object.entries(clusters)) {
    const site = await siteOf(name, cluster)
    if (sites.length > 0) await cluster.run(addSite(site, sites, { regions: ['default'], ...options }))
    sites.push(site)
  }
  return sites
}
