/** The section `groups`: placement groups, each with its own nodes, replication factor and partitions. */

import type { NodeId } from '../kernel/ids.ts'
import { FACTOR_MAX, GROUP_PARTITIONS } from '../topology/placement/groups.ts'
import { GROUPS_MAX, PARTITIONS_MAX } from '../topology/record-codec.ts'
import type { NewGroup } from '../topology/topology.ts'
import { name as nameKind, names, wholeNumber } from './kinds.ts'
import { inherited, named, type Schema, section } from './option.ts'
import { conflict, type Problem } from './problems.ts'

export interface GroupSection {
  nodes?: readonly string[] | undefined
  factor?: number | undefined
  partitions?: number | undefined
}

/** The options of cluster.yaml from which the placement groups are built. */
interface GroupedFile {
  readonly nodes: readonly { readonly id: string }[]
  readonly replication: { readonly factor?: number | undefined; readonly partitions: number }
  readonly groups: Readonly<Record<string, GroupSection>>
  readonly regions: Readonly<Record<string, { readonly group?: string | undefined }>>
}

export const DEFAULT_GROUP = 'default'
const FACTOR_DEFAULT = 3

export const groupsSchema: Schema<Record<string, GroupSection>> = named(
  section({
    nodes: inherited(
      { ...names, allowed: 'a list of node ids, such as [node1, node2]' },
      {
        description:
          'The nodes that hold the data of the group. If none of them takes data, all nodes are used. This is the only option of the group `default`, whose other settings are in `replication`.',
        otherwise: 'all',
      },
    ),
    factor: inherited(wholeNumber(1, FACTOR_MAX), {
      description: "The number of replicas of each entry. It cannot exceed the number of the group's nodes.",
      otherwise: "replication.factor, or the number of the group's nodes when there are fewer",
    }),
    partitions: inherited(wholeNumber(1, PARTITIONS_MAX), {
      description: 'The number of partitions of the group. It is fixed when the group is created.',
      otherwise: String(GROUP_PARTITIONS),
    }),
  }),
)

/** Returns a group's replication factor, which is the number of copies of each entry. */
export function factorOf(file: GroupedFile, name: string = DEFAULT_GROUP): number {
  const { factor, nodes } = file.groups[name] ?? {}
  const count = nodes === undefined ? file.nodes.length : new Set(nodes).size
  if (name === DEFAULT_GROUP) return file.replication.factor ?? Math.min(FACTOR_DEFAULT, count)
  return factor ?? Math.min(file.replication.factor ?? FACTOR_DEFAULT, count)
}

/** Returns the placement groups, with `default` first and the other groups in the order of the file. */
export function groupsOf(file: GroupedFile): NewGroup[] {
  return [...new Set([DEFAULT_GROUP, ...Object.keys(file.groups)])].map((name) => {
    const { nodes, partitions = GROUP_PARTITIONS } = file.groups[name] ?? {}
    return {
      name,
      replicationFactor: factorOf(file, name),
      partitionCount: name === DEFAULT_GROUP ? file.replication.partitions : partitions,
      // The cast is safe, because `groupContradictions` checks these names against the node ids.
      ...(nodes && { nodes: [...new Set(nodes)] as NodeId[] }),
    }
  })
}

export function groupContradictions(file: GroupedFile): Problem[] {
  const groups = groupsOf(file)
  const problems = groups.flatMap((group) => contradictionsOf(file, group))
  const partitions = groups.reduce((sum, { partitionCount }) => sum + partitionCount, 0)
  if (groups.length > GROUPS_MAX || partitions > PARTITIONS_MAX) {
    const message = ` makes ${groups.length} groups with ${partitions} partitions; at most ${GROUPS_MAX} groups with ${PARTITIONS_MAX} partitions in all are allowed`
    problems.push({ path: ['groups'], message })
  }
  const known = groups.map(({ name }) => name)
  for (const [region, { group = DEFAULT_GROUP }] of Object.entries(file.regions))
    if (!known.includes(group))
      problems.push(
        conflict(
          ['regions', region, 'group'],
          group,
          `there is no such group; \`groups\` has ${known.join(', ')}`,
        ),
      )
  return problems
}

function contradictionsOf(file: GroupedFile, { name, nodes, replicationFactor }: NewGroup): Problem[] {
  const path = ['groups', name]
  if (nameKind.parse(name) === undefined)
    return [{ path, atKey: true, message: ` is not a valid group name; allowed: ${nameKind.allowed}` }]
  const problems: Problem[] = []
  for (const nodeId of nodes ?? [])
    if (!file.nodes.some(({ id }) => id === nodeId))
      problems.push({ path: [...path, 'nodes'], message: ` names ${nodeId}, which is not in \`nodes\`` })
  const isDefault = name === DEFAULT_GROUP
  for (const option of ['factor', 'partitions'] as const) {
    const value = file.groups[name]?.[option]
    if (isDefault && value !== undefined)
      problems.push(conflict([...path, option], value, `for the group default, set replication.${option}`))
  }
  const count = nodes?.length ?? file.nodes.length
  // Check the replication factor only if the group sets its own nodes or factor. Other groups use `replication.factor`
  // and all nodes, which contradictions.ts already checks.
  const isOwn = nodes !== undefined || file.groups[name]?.factor !== undefined
  if (isOwn && replicationFactor > count)
    problems.push({
      path,
      message: ` has nodes for ${count} of its ${replicationFactor} copies; add nodes or lower the factor`,
    })
  return problems
}
