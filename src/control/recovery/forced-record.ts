/**
 * Computes the topology record with which survivors continue after the majority of the voters is lost
 * (docs/internals/replication/recovery.md, "Forced recovery"). It is the only record that no majority has decided. The
 * computation is deterministic, so that each survivor computes the same record from the plan.
 *
 * The lost nodes may still run elsewhere, and may have changed the topology. The old record therefore cannot be trusted
 * to be current. Every partition starts over from one survivor's copy, and all epochs jump beyond any value that the
 * lost nodes can have reached.
 *
 * Even a partition whose primary has survived starts over, because the other nodes may have replaced that primary.
 */

import type { Epoch, PartitionEpoch } from '../../kernel/ids.ts'
import { applyAll, applyChange, isRefused } from '../../topology/apply-change.ts'
import { decodeChanges, encodeChanges } from '../../topology/change-codec.ts'
import type { TopologyChange } from '../../topology/changes.ts'
import { levelOf } from '../../topology/feature-levels/features.ts'
import type { NodeRecord, PartitionRecord, RingRecord, Topology } from '../../topology/topology.ts'
import { SUPPORTED_LEVELS } from '../../wire/feature-levels.ts'
import { fullRing, ringChange } from '../rebalance/ring-change.ts'

export type Survivor = Omit<NodeRecord, 'state'>

export interface RecoveryPlan {
  /** The epoch of the record that the plan applies to. */
  readonly epoch: number
  /** Eight hex digits that tell two recoveries from the same record apart. */
  readonly nonce: string
  /** The first survivor is the only voter, until it has added the others. */
  readonly survivors: readonly [Survivor, ...Survivor[]]
  /** The new primary of each partition: the index in `survivors` of the node with the best copy. */
  readonly heirs: readonly number[]
  /** Changes of settings that may have been decided but are not in the record yet (see `acceptedSettings`). */
  readonly settings: string | undefined
}

/**
 * How far the epoch jumps. Clients accept only a higher epoch than they know, so it must exceed the epoch of the lost
 * nodes, which would need days of rebalancing to get this far.
 */
const EPOCH_LEAP = 10_000_000
/** This leap is smaller, because the partition epoch has only 32 bits in versions and fencing tokens. */
const PARTITION_EPOCH_LEAP = 100_000
const EPOCH_DIGITS = 12
const SETTING_CHANGE_KINDS = /^(Region|Group|AccessRules|Credential|Alert|Job(Defined|Altered|Dropped))/
/** The encoded settings must fit into a call between nodes. */
const SETTINGS_BYTES_MAX = 64 * 1024

/** Whether the change is a lasting setting, such as a region or a rule, that does not depend on the nodes. */
export function isSetting({ kind }: TopologyChange): boolean {
  return SETTING_CHANGE_KINDS.test(kind)
}

/**
 * Encodes, in base64, the changes of settings that a voter has voted for. Such a change may already have been
 * acknowledged to the operator although no stored record has it: votes reach the disk before the acknowledgement, and
 * the new record only afterwards.
 */
export function acceptedSettings(changes: readonly TopologyChange[]): string | undefined {
  const settings = changes.filter(isSetting)
  const bytes = Buffer.from(encodeChanges(settings))
  return settings.length > 0 && bytes.length <= SETTINGS_BYTES_MAX ? bytes.toString('base64') : undefined
}

export function forcedRecord(
  lastTopology: Topology,
  { nonce, survivors, heirs: newPrimaries, settings }: RecoveryPlan,
): Topology {
  const { topology } = applyAll(lastTopology, settings ? decodeChanges(Buffer.from(settings, 'base64')) : [])
  const nodes = nodesOf(topology, survivors)
  const indexes = survivors.map((survivor) => nodes.findIndex((node) => isSameProcess(node, survivor)))
  const partitions = topology.partitions.map((before, p): PartitionRecord => {
    const primary = indexes[newPrimaries[p] ?? 0] ?? -1
    const partitionEpoch = (before.partitionEpoch + PARTITION_EPOCH_LEAP) as PartitionEpoch
    return {
      ...before,
      partitionEpoch,
      primary,
      inSync: [primary],
      learners: [],
      unsettled: [],
      recoveredAt: partitionEpoch,
    }
  })
  const epoch = (topology.epoch + EPOCH_LEAP) as Epoch
  const [{ nodeId, diskId, address }] = survivors
  const next: Topology = {
    ...topology,
    epoch,
    recovery: epoch.toString(16).padStart(EPOCH_DIGITS, '0') + nonce,
    nodes,
    voters: [{ nodeId, diskId, address }],
    partitions,
    featureLevel: Math.max(levelOf(topology), SUPPORTED_LEVELS.min),
  }
  return { ...next, ring: ringOf(next) }
}

/**
 * The nodes after the recovery. A surviving process keeps its index, because its replicas are tied to it. Processes
 * that are not in the record take free indexes.
 */
function nodesOf(topology: Topology, survivors: readonly Survivor[]): NodeRecord[] {
  const nodes = topology.nodes.map(({ kept: _, ...node }): NodeRecord => {
    const survives = survivors.some((survivor) => isSameProcess(node, survivor))
    return { ...node, state: survives ? 'active' : 'gone' }
  })
  for (const survivor of survivors) {
    if (nodes.some((node) => isSameProcess(node, survivor))) continue
    const freeIndex = nodes.findIndex(({ state }) => state === 'gone')
    nodes[freeIndex < 0 ? nodes.length : freeIndex] = { ...survivor, state: 'active' }
  }
  return nodes
}

/** The ring of the survivors. It is also the previous ring, so that cancelling cannot bring the lost nodes back. */
function ringOf(topology: Topology): RingRecord {
  const ringNodes = fullRing(topology, 'keep')
  const change = ringChange(
    topology,
    ringNodes.some(({ weight }) => weight > 0) ? ringNodes : fullRing(topology, 'take back'),
  )
  const outcome = change === undefined ? topology : applyChange(topology, change)
  const { failovers: _, ...ring } = (isRefused(outcome) ? topology : outcome).ring
  return { ...ring, previous: ring.nodes, previousPlacement: ring.placement }
}

function isSameProcess(a: Survivor, b: Survivor): boolean {
  return a.nodeId === b.nodeId && a.incarnation === b.incarnation
}
