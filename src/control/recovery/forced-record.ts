/**
 * The record with which survivors continue after the majority of the voters is lost (docs/internals/replication.md,
 * "Forced recovery"). It is the only record that no majority has decided. Pure and deterministic, so that each survivor
 * computes the same one from the plan.
 *
 * The lost nodes may have gone on without the survivors. So nothing in the old record is taken for current: every
 * partition starts over as after Recovered, and all epochs leap beyond those that the lost nodes can have reached.
 */

import type { Epoch, PartitionEpoch } from '../../kernel/ids.ts'
import { applyAll, applyChange, isRefused } from '../../topology/apply-change.ts'
import { decodeChanges, encodeChanges } from '../../topology/change-codec.ts'
import type { TopologyChange } from '../../topology/changes.ts'
import { levelFor, levelOf } from '../../topology/feature-levels/features.ts'
import type { NodeRecord, PartitionRecord, RingRecord, Topology } from '../../topology/topology.ts'
import { fullRing, ringChange } from '../rebalance/ring-change.ts'

export type Survivor = Omit<NodeRecord, 'state'>

export interface RecoveryPlan {
  /** Of the record that the plan applies to. */
  readonly epoch: number
  /** Eight hex digits that tell two recoveries from the same record apart. */
  readonly nonce: string
  /** The first is the only voter, until it has added the others. */
  readonly survivors: readonly [Survivor, ...Survivor[]]
  /** By partition: the index in `survivors` of the node with the best copy. */
  readonly heirs: readonly number[]
  /** See `acceptedSettings`. */
  readonly settings: string | undefined
}

/** Days of the fastest rebalance. Clients take only a record that is later than theirs. */
const EPOCH_LEAP = 10_000_000
/** Versions and fencing tokens begin with the partition epoch, which has 32 bits. */
const PARTITION_EPOCH_LEAP = 100_000
const EPOCH_DIGITS = 12
const SETTING = /^(Region|Group|AccessRules|Credential|Alert|Job(Defined|Altered|Dropped))/
/** So that they fit a call between nodes. */
const SETTINGS_BYTES_MAX = 64 * 1024

/** Whether the change sets something for good, whichever nodes there are. */
export function isSetting({ kind }: TopologyChange): boolean {
  return SETTING.test(kind)
}

/**
 * The settings among the changes that a voter has accepted, in base64. They may have been decided and acknowledged: a
 * vote is on the disk before that, but the new record only some time after.
 */
export function acceptedSettings(changes: readonly TopologyChange[]): string | undefined {
  const settings = changes.filter(isSetting)
  const bytes = Buffer.from(encodeChanges(settings))
  return settings.length > 0 && bytes.length <= SETTINGS_BYTES_MAX ? bytes.toString('base64') : undefined
}

export function forcedRecord(known: Topology, { nonce, survivors, heirs, settings }: RecoveryPlan): Topology {
  const { topology } = applyAll(known, settings ? decodeChanges(Buffer.from(settings, 'base64')) : [])
  const nodes = nodesOf(topology, survivors)
  const indexes = survivors.map((survivor) => nodes.findIndex((node) => isSameProcess(node, survivor)))
  const partitions = topology.partitions.map((before, p): PartitionRecord => {
    const primary = indexes[heirs[p] ?? 0] ?? -1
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
    featureLevel: Math.max(levelOf(topology), levelFor('forcedRecovery')),
  }
  return { ...next, ring: ringOf(next) }
}

/** A process keeps its index, since its replicas belong to that. Processes that are not in the record take free ones. */
function nodesOf(topology: Topology, survivors: readonly Survivor[]): NodeRecord[] {
  const nodes = topology.nodes.map(({ kept: _, ...node }): NodeRecord => {
    const survives = survivors.some((survivor) => isSameProcess(node, survivor))
    return { ...node, state: survives ? 'active' : 'gone' }
  })
  for (const survivor of survivors) {
    if (nodes.some((node) => isSameProcess(node, survivor))) continue
    const free = nodes.findIndex(({ state }) => state === 'gone')
    nodes[free < 0 ? nodes.length : free] = { ...survivor, state: 'active' }
  }
  return nodes
}

/** The ring of the survivors, with no way back to the lost nodes. */
function ringOf(topology: Topology): RingRecord {
  const kept = fullRing(topology, 'keep')
  const change = ringChange(
    topology,
    kept.some(({ weight }) => weight > 0) ? kept : fullRing(topology, 'take back'),
  )
  const outcome = change === undefined ? topology : applyChange(topology, change)
  const { failovers: _, ...ring } = (isRefused(outcome) ? topology : outcome).ring
  return { ...ring, previous: ring.nodes, previousPlacement: ring.placement }
}

function isSameProcess(a: Survivor, b: Survivor): boolean {
  return a.nodeId === b.nodeId && a.incarnation === b.incarnation
}
