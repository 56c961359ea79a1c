/**
 * Serves the admin calls that link a region with other clusters (sites). A call changes only this cluster, so the admin
 * client calls every site.
 */

import type { ClusterControl } from '../../control/cluster-control.ts'
import { invalidArgument } from '../../kernel/errors.ts'
import { oneOf } from '../../kernel/option-checks.ts'
import { GAP_POLICIES, type RegionSites, SITE_MODES } from '../../topology/sites.ts'
import { groupOf, type RegionRecord, type Topology } from '../../topology/topology.ts'
import type { AdminApi, SiteRegionMessage, SitesMessage } from '../../wire/services/admin.ts'
import { findRegion } from './region-settings.ts'
import { commitChanges, requireTopology } from './topology-changes.ts'

export function sitesAdmin(
  control: ClusterControl,
): Pick<AdminApi, 'listSites' | 'changeSites' | 'renumberRegion'> {
  const replyFor = (name: string): SiteRegionMessage =>
    siteRegionView(requireTopology(control), findRegion(requireTopology(control), name))
  return {
    async listSites() {
      const topology = requireTopology(control)
      const { clusterId, clusterName, nextRegionId, regions } = topology
      return {
        clusterId,
        clusterName,
        nextRegionId,
        regions: regions.map((one) => siteRegionView(topology, one)),
      }
    },

    async changeSites({ region, expectedVersion, sites: message }) {
      const { regionId } = findRegion(requireTopology(control), region)
      const sites = sitesOf(message)
      await commitChanges(control, (topology) => {
        const currentSites = findRegion(topology, region).sites
        const isDone =
          currentSites !== undefined && JSON.stringify(sitesOf(currentSites)) === JSON.stringify(sites)
        return isDone ? [] : [{ kind: 'SitesChanged', regionId, expectedVersion, sites }]
      })
      // A primary sends changes to other sites only once it knows the new list of sites, so wait for the primaries.
      await control.reachPrimaries()
      return replyFor(region)
    },

    async renumberRegion({ region, regionId: to }) {
      if (findRegion(requireTopology(control), region).regionId !== to && region === 'default')
        throw invalidArgument('the default region keeps its number')
      await commitChanges(control, (topology) => {
        const { regionId } = findRegion(topology, region)
        return regionId === to ? [] : [{ kind: 'RegionRenumbered', regionId, to }]
      })
      return replyFor(region)
    },
  }
}

function siteRegionView(topology: Topology, region: RegionRecord): SiteRegionMessage {
  const { name, regionId, sites = null } = region
  return { name, regionId, partitions: groupOf(topology, region).partitionCount, sites }
}

/** Converts the message. The members are validated later, when the change is applied to the topology. */
function sitesOf(message: SitesMessage | null): RegionSites {
  if (message === null) throw invalidArgument('the sites are missing')
  return {
    mode: oneOf(message.mode, 'mode', SITE_MODES),
    source: message.source,
    onGap: oneOf(message.onGap, 'onGap', GAP_POLICIES),
    site: message.site,
    members: message.members.map(({ name, clusterId, id, address }) => ({ name, clusterId, id, address })),
    version: message.version,
  }
}
