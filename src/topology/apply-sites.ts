/** Applies the changes that link a region with the same region in other clusters (sites). */

import type { RegionId } from '../kernel/ids.ts'
import type { TopologyChange } from './changes.ts'
import { type ChangeOutcome, refuse } from './outcome.ts'
import { problemOfSites } from './sites.ts'
import type { RegionRecord, Topology } from './topology.ts'

type SitesChange = Extract<TopologyChange, { kind: 'SitesChanged' | 'RegionRenumbered' }>

/** The highest id that `RegionRenumbered` may assign. Ids must stay small, because nodes use them as table indexes. */
const CHOSEN_NUMBER_MAX = 1_000_000

export function applyToSites(topology: Topology, change: SitesChange): ChangeOutcome {
  const known = topology.regions.find(({ regionId }) => regionId === change.regionId)
  if (known === undefined) return refuse(`there is no region ${change.regionId}`)
  const replaced = (region: RegionRecord): Topology => ({
    ...topology,
    regions: topology.regions.map((one) => (one === known ? region : one)),
  })
  if (change.kind === 'RegionRenumbered') {
    const { to } = change
    if (to < topology.nextRegionId || to > CHOSEN_NUMBER_MAX)
      return refuse(
        `the region number ${to} is not free: use ${topology.nextRegionId} to ${CHOSEN_NUMBER_MAX}`,
      )
    return { ...replaced({ ...known, regionId: to as RegionId }), nextRegionId: to + 1 }
  }
  const { sites, expectedVersion } = change
  if ((known.sites?.version ?? 0) !== expectedVersion || sites.version <= expectedVersion)
    return refuse(`the sites of the region ${known.name} were changed concurrently`)
  if (known.write !== undefined) return refuse(`the region ${known.name} writes to a database`)
  const own = sites.members.find(({ name }) => name === sites.site)
  if (own !== undefined && own.clusterId !== topology.clusterId)
    return refuse(`the site ${own.name} is another cluster than this one`)
  const problem = problemOfSites(sites)
  return problem === undefined ? replaced({ ...known, sites }) : refuse(problem)
}
