/**
 * Simulates an operator who changes placement groups during faults. The operator changes the replication factor, moves
 * a group to other nodes, creates a group with a region, and fails nodes over. The clients' recorded calls are checked
 * to verify that no change loses an acknowledged write.
 *
 * Invariant: once the cluster has healed, each partition has exactly the copies that its group requires, on the group's
 * nodes. As an exception, the former primary may remain as an extra copy while it waits for its successor. A successor
 * that was often unresponsive is not made primary for up to 20 s (R69).
 */

import { DEFAULT_REGION } from '../../../src/control/node-options.ts'
import { integerBetween, type SeededRandom, uniform } from '../../../src/kernel/random.ts'
import type { TestCluster } from '../../../src/testing/test-cluster.ts'
import type { TopologyChange } from '../../../src/topology/changes.ts'
import { failoverOf } from '../../../src/topology/placement/failovers.ts'
import { placingOf } from '../../../src/topology/placement/groups.ts'
import type { GroupPlacing, GroupRecord, NodeRecord, Topology } from '../../../src/topology/topology.ts'

/** The name of both the placement group and the region that the simulated operator creates. */
export const GROUPED: string = 'grouped'

export interface RegroupingPorts {
  readonly cluster: TestCluster
  readonly random: SeededRandom
  /** The lowest replication factor that any group is given. */
  readonly minInSync: number
  /**
   * The memory budget of the new region, or 0 for no budget. Within its budget, the region loses no entries on full
   * nodes.
   */
  readonly sizeBytes: number
  /**
   * Returns whether the simulated operator must make no changes now, because the run is about to destroy a majority of
   * the voters. A change that only these voters knew would be lost with them.
   */
  isHeld(): boolean
  say(line: string): void
}

export class Regrouping {
  readonly #ports: RegroupingPorts
  #isOver = false

  constructor(ports: RegroupingPorts) {
    this.#ports = ports
  }

  start(): void {
    this.#ports.cluster.time.after(this.#between(100, 2500), () => {
      if (this.#isOver) return
      if (!this.#ports.isHeld()) this.#strike()
      this.start()
    })
  }

  end(): void {
    this.#isOver = true
  }

  /** Proposes a random change through a random node, whose topology may be out of date. */
  #strike(): void {
    const { nodes } = this.#ports.cluster
    const { core, host } = nodes[this.#between(0, nodes.length - 1)] ?? {}
    const topology = core?.control.topology
    if (topology === undefined || host?.paused === true) return
    for (const change of this.#changes(topology)) {
      this.#ports.say(`FAULT ${JSON.stringify(change)}`)
      core?.control.propose(change)
    }
  }

  #changes(topology: Topology): TopologyChange[] {
    const { groups, regions } = topology
    const { sizeBytes } = this.#ports
    if (this.#chance(0.15)) return [this.#failover(topology)]
    const placing = this.#placing(topology)
    if (!regions.some(({ name }) => name === GROUPED) && this.#chance(0.6)) {
      const { replicationFactor, nodes } = placing
      const group = { name: GROUPED, replicationFactor, partitionCount: this.#between(1, 4) }
      return [
        { kind: 'GroupCreated', group: { ...group, ...(nodes.length > 0 && { nodes }) } },
        { kind: 'RegionCreated', region: { ...DEFAULT_REGION, name: GROUPED, group: GROUPED, sizeBytes } },
      ]
    }
    const group = groups[this.#between(0, groups.length - 1)] as GroupRecord
    return [{ kind: 'GroupAltered', name: group.name, expected: placingOf(group), placing }]
  }

  #failover(topology: Topology): TopologyChange {
    const { nodes } = topology
    const undone = nodes.find((_, at) => failoverOf(topology, at) !== undefined)
    if (undone !== undefined) return { kind: 'FailoverEnded', from: undone.nodeId }
    const anyNode = () => (nodes[this.#between(0, nodes.length - 1)] as NodeRecord).nodeId
    return { kind: 'FailoverBegun', from: anyNode(), to: anyNode() }
  }

  #placing({ nodes: records }: Topology): GroupPlacing {
    const { minInSync } = this.#ports
    const nodes = records.filter(({ state }) => state !== 'gone').map(({ nodeId }) => nodeId)
    const replicationFactor = this.#chance(0.15) ? minInSync : this.#between(2, Math.max(2, nodes.length))
    if (this.#chance(0.4)) return { replicationFactor, nodes: [] }
    // Give the group enough nodes that writes still find `minInSync` copies if one of its nodes is drained.
    const count = minInSync > 1 ? Math.max(3, replicationFactor) : replicationFactor
    while (nodes.length > count) nodes.splice(this.#between(0, nodes.length - 1), 1)
    return { replicationFactor, nodes }
  }

  #chance(share: number): boolean {
    return uniform(this.#ports.random) < share
  }

  #between(min: number, max: number): number {
    return integerBetween(this.#ports.random, min, max)
  }
}

/**
 * Returns the nodes that may hold a group once all nodes are back, and the expected number of copies of each partition.
 */
export function expectedPlacement(
  topology: Topology,
  group: GroupRecord,
): { nodes: string[]; copies: number } {
  const isDrained = (id: string): boolean =>
    topology.ring.nodes.some(({ nodeId, weight }) => nodeId === id && weight === 0)
  const all = topology.nodes
    .filter(({ nodeId, state }) => state !== 'gone' && !isDrained(nodeId))
    .map(({ nodeId }) => nodeId)
  const own = all.filter((nodeId) => group.nodes?.includes(nodeId))
  const nodes = own.length > 0 ? own : all
  return { nodes, copies: Math.min(nodes.length, group.replicationFactor) }
}

/**
 * Describes the partitions that do not have exactly the expected copies on their group's nodes.
 * @param mayWait whether a former primary may still lead a partition as an extra copy
 */
export function misplaced(topology: Topology | undefined, mayWait = false): string[] {
  if (topology === undefined) return []
  return topology.groups.flatMap((group) => {
    const { nodes, copies } = expectedPlacement(topology, group)
    const { name, firstPartition, partitionCount } = group
    return topology.partitions
      .slice(firstPartition, firstPartition + partitionCount)
      .flatMap(({ inSync }, p) => {
        const holders = inSync.map((node) => topology.nodes[node]?.nodeId ?? '')
        const isRight = (held: string[]): boolean =>
          held.length === copies && held.every((id) => nodes.includes(id))
        if (isRight(holders) || (mayWait && isRight(holders.slice(1)))) return []
        return [`partition ${p} of ${name} is on ${holders.join()}, not on ${copies} of ${nodes.join()}`]
      })
  })
}
