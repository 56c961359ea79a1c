/** The findings of `cluster check` about placement groups that lack nodes. */

import { ownDataNodesOf } from '../../topology/placement/groups.ts'
import type { Topology } from '../../topology/topology.ts'
import { type Finding, findingIfAny } from './findings.ts'

export function checkGroups({ groups, ring }: Topology): Finding[] {
  return groups.flatMap((group): Finding[] => {
    const { name, nodes, replicationFactor } = group
    const usableNodes = ownDataNodesOf(ring.nodes, group)
    if (nodes !== undefined && usableNodes.length === 0) {
      const cause = `none of the nodes of the group ${name} (${nodes.join(', ')}) takes data, so others hold it`
      const advice = `bring them back, or name others with \`ringcache group alter ${name} --nodes ID,ID\``
      return findingIfAny('group-displaced', 1, cause, advice)
    }
    if (usableNodes.length >= replicationFactor) return []
    const cause = `the group ${name} has nodes for ${usableNodes.length} of its ${replicationFactor} copies`
    return findingIfAny(
      'group-short',
      1,
      cause,
      `add nodes, or accept fewer copies with \`ringcache group alter ${name} --factor ${Math.max(1, usableNodes.length)}\`, unless a region has a higher minInSync`,
    )
  })
}
