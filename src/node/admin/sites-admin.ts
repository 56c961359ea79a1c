/** Serves the admin calls that link regions with other clusters. The admin client calls each site in order. */

import type { ClusterControl } from '../../control/cluster-control.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { oneOf } from '../../kernel/option-checks.ts'
import { isSupported } from '../../topology/feature-levels/features.ts'
import { GAP_POLICIES, type RegionSites, SITE_MODES } from '../../topology/sites.ts'
import { groupOf, type RegionRecord, type Topology } from '../../topology/topology.ts'
import type { AdminApi, SiteRegionMessage, SitesMessage } from '../../wire/admin.ts'
import { findRegion } from './region-settings.ts'
import { commitChanges, requireTopology } from './topology-changes.ts'

export function sitesAdmin(
  control: ClusterControl,
): Pick<AdminApi, 'listSites' | 'changeSites' | 'renumberRegion'> {
  const current = (): Topology => {
    const topology = requireTopology(control)
    if (isSupported(topology, 'sites')) return topology
    throw new CacheError(
      'UNSUPPORTED',
      `the cluster ${topology.clusterName} can have sites once every node runs a release that supports them: finish the upgrade`,
    )
  }
  const reply = (name: string): SiteRegionMessage => view(current(), findRegion(current(), name))
  return {
    async listSites() {
      const topology = current()
      const { clusterId, clusterName, nextRegionId, regions } = topology
      return { clusterId, clusterName, nextRegionId, regions: regions.map((one) => view(topology, one)) }
    },

    async changeSites({ region, expectedVersion, sites: given }) {
      const { regionId } = findRegion(current(), region)
      const sites = sitesOf(given)
      await commitChanges(control, (topology) => {
        const known = findRegion(topology, region).sites
        const isDone = known !== undefined && JSON.stringify(sitesOf(known)) === JSON.stringify(sites)
        return isDone ? [] : [{ kind: 'SitesChanged', regionId, expectedVersion, sites }]
      })
      // A primary sends changes to other sites only once it knows the new list of sites, so wait for the primaries.
      await control.reachPrimaries()
      return reply(region)
    },

    async renumberRegion({ region, regionId: to }) {
      if (findRegion(current(), region).regionId !== to && region === 'default')
        throw invalidArgument('the default region keeps its number')
      await commitChanges(control, (topology) => {
        const { regionId } = findRegion(topology, region)
        return regionId === to ? [] : [{ kind: 'RegionRenumbered', regionId, to }]
      })
      return reply(region)
    },
  }
}

function view(topology: Topology, region: RegionRecord): SiteRegionMessage {
  const { name, regionId, sites = null } = region
  return { name, regionId, partitions: groupOf(topology, region).partitionCount, sites }
}

/** Converts the message. The members are validated later, when the change is applied to the topology. */
function sitesOf(given: SitesMessage | null): RegionSites {
  if (given === null) throw invalidArgument('the sites are missing')
  return {
    mode: oneOf(given.mode, 'mode', SITE_MODES),
    source: given.source,
    onGap: oneOf(given.onGap, 'onGap', GAP_POLICIES),
    site: given.site,
    members: given.members.map(({ name, clusterId, id, address }) => ({ name, clusterId, id, address })),
    version: given.version,
  }
}
