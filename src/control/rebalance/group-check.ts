/** The findings of `cluster check` about placement groups that lack nodes. */

import { ownTakersOf } from '../../topology/placement/groups.ts'
import type { Topology } from '../../topology/topology.ts'
import type { Finding } from './cluster-check.ts'

export function checkGroups({ groups, ring }: Topology): Finding[] {
  return groups.flatMap((group): Finding[] => {
    const { name, nodes, replicationFactor } = group
    const takers = ownTakersOf(ring.nodes, group)
    const warning = { severity: 'warning', unsafe: false, count: 1 } as const
    if (nodes !== undefined && takers.length === 0) {
      const message = `none of the nodes of the group ${name} (${nodes.join(', ')}) takes data, so others hold it: bring them back, or name others with \`ringcache group alter ${name} --nodes\``
      return [{ ...warning, code: 'group-displaced', message }]
    }
    if (takers.length >= replicationFactor) return []
    const message = `the group ${name} has nodes for ${takers.length} of its ${replicationFactor} copies: add nodes, or change it with \`ringcache group alter ${name}\``
    return [{ ...warning, code: 'group-short', message }]
  })
}
