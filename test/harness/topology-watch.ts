/**
 * An idle client that only follows the topology, to report the primaries and any missing copies. The public API does
 * not expose the topology, so this client always uses internal code from `src`, even if the nodes run another build.
 */

import { GrpcDialer } from '../../src/adapters/grpc/client/dialer.ts'
import { systemClock } from '../../src/adapters/system/clock.ts'
import { systemRandom } from '../../src/adapters/system/random.ts'
import { systemScheduler } from '../../src/adapters/system/scheduler.ts'
import { ClientCore } from '../../src/client/client-core.ts'
import { resolveSettings } from '../../src/client/options/client-options.ts'
import { partitionOf } from '../../src/kernel/key.ts'
import type { Topology } from '../../src/topology/topology.ts'

export class TopologyWatch {
  readonly #core: ClientCore

  private constructor(core: ClientCore) {
    this.#core = core
  }

  static async open(addresses: readonly string[]): Promise<TopologyWatch> {
    const ports = {
      clock: systemClock,
      scheduler: systemScheduler,
      random: systemRandom,
      dialer: new GrpcDialer(),
    }
    const settings = resolveSettings({ nodes: addresses, connectTimeout: 20_000 })
    const core = new ClientCore(ports, settings, async () => {}, undefined)
    await core.contact()
    return new TopologyWatch(core)
  }

  /** Returns the node id of each key's primary in the region `default`. */
  owners(keys: readonly string[]): readonly (string | undefined)[] {
    const { topology } = this.#core.router
    const region = topology.regions.find(({ name }) => name === 'default')
    const group = topology.groups.find(({ name }) => name === region?.group)
    if (region === undefined || group === undefined) throw new Error('there is no region default')
    return keys.map((key) => {
      const bytes = Buffer.from(key)
      const at = partitionOf(bytes, 0, bytes.length, region.regionId, group.partitionCount)
      const partition = topology.partitions[group.firstPartition + at]
      return topology.nodes[partition?.primary ?? -1]?.nodeId
    })
  }

  /** The newest topology that this client has received. */
  get topology(): Topology {
    return this.#core.router.topology
  }

  /** Returns the ids of the nodes that are the primary of at least one partition. */
  leaders(): readonly string[] {
    const { nodes, partitions } = this.#core.router.topology
    return [...new Set(partitions.flatMap(({ primary }) => nodes[primary]?.nodeId ?? []))].sort()
  }

  /**
   * Describes the missing copies. Returns undefined if every partition has all its copies in sync and no copy is being
   * transferred.
   */
  problem(): string | undefined {
    return missingCopies(this.#core.router.topology)
  }

  close(): Promise<void> {
    return this.#core.close()
  }
}

function missingCopies({ groups, partitions, nodes }: Topology): string | undefined {
  let [few, learning, led] = [0, 0, 0]
  for (const { firstPartition, partitionCount, replicationFactor } of groups) {
    for (const partition of partitions.slice(firstPartition, firstPartition + partitionCount)) {
      if (partition.inSync.length < replicationFactor) few++
      if (partition.learners.length > 0) learning++
      if (nodes[partition.primary] !== undefined) led++
    }
  }
  if (few === 0 && learning === 0 && led === partitions.length) return undefined
  return `${few} partitions of ${partitions.length} lack copies, ${learning} have learners, ${partitions.length - led} no primary`
}
