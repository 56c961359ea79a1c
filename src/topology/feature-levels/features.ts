/**
 * Defines the features of each feature level of a cluster.
 *
 * Nodes of two releases work together while a cluster is upgraded. The cluster has one level, which every member
 * supports. Whatever a release adds to the topology changes, the topology record, the log or the frames between nodes
 * belongs to a level, and is not used before the record has that level. A commit raises the level once every member has
 * announced the new level (control/level-watch.ts). The level never falls.
 *
 * Invariant: every process in the record supports the record's level, unless its state is `gone`.
 *
 * **To add a feature**, name it in `LEVEL_OF` under the next level that has not been released (the first such feature
 * raises `SUPPORTED_LEVELS.max` in wire/feature-levels.ts). The next step depends on what the feature adds:
 * - *A kind of change*: add it to `STORED_CHANGE` in change-codec.ts, and name its feature in `FEATURE_OF_CHANGE` here.
 *   The change is refused below its level, so propose it only once `isSupported` is true.
 * - *A field of the record*: write and read it at the end of `writeTail` and `readTail` in codec.ts, from its level on.
 * - *A setting of a region*: add it to `LATER_SETTINGS` in record-codec.ts, and to `FEATURE_OF_SETTING` here.
 * - *A kind of effect*: add it to `EffectKind`, and have the primary log it only if `isSupported` is true for its
 *   topology.
 * - *A type of frame between nodes*, or a field of a frame: add it to `FrameType`, and send it only if `isSupported` is
 *   true.
 *
 * Readers need no such check, because a node that receives data of a later level reports that it must be upgraded.
 */

import type { TopologyChange } from '../changes.ts'
import { isEarlyPolicy, REGION_SETTINGS, type RegionSettings, type SettingName } from '../region-settings.ts'
import type { Topology } from '../topology.ts'

/**
 * The level from which a feature may be used. A running cluster has at least `SUPPORTED_LEVELS.min`, so a feature up to
 * that level is listed only if it changes the stored record or a stored vote.
 */
const LEVEL_OF = {
  /**
   * The topology record contains its feature level, and a joining process announces the highest level that it supports.
   */
  levelInRecord: 2,
  /**
   * An unresponsive process can be removed from individual partitions without being declared dead (change
   * SilentRemoved, frames SILENCE and SILENT).
   */
  silentRemoved: 4,
  /** The topology record is hashed per partition, and its changes are stored on disk per partition. */
  recordInParts: 4,
  /**
   * A region can be marked as coherent. A write to such a region waits for the clients that hold the entry in their
   * near caches.
   */
  coherentRegions: 5,
  /** The topology record holds access rules and revoked credentials (security-record.ts). */
  security: 6,
  /**
   * The topology record and the handshakes between nodes name the cluster's last forced recovery
   * (control/recovery/lineage.ts).
   */
  forcedRecovery: 7,
  /** The topology records manual failovers, in which an operator takes the primary roles away from a node. */
  failovers: 7,
  /** A placement group can be restricted to certain nodes, and its replication factor and nodes can be changed. */
  groupPlacing: 7,
  /**
   * Regions can write to a database. The topology holds each region's write mode, and the log tracks the writes that
   * have not reached the database yet.
   */
  stores: 7,
  /** The topology record holds the alert rules that were set at run time (alerts.ts). */
  alerts: 7,
  /**
   * A region can be linked with the same region in other clusters (sites). The topology lists these sites (sites.ts),
   * and the log holds the changes received from them.
   */
  sites: 7,
  /** Regions can use the eviction policies s3-fifo and w-tinylfu, and can limit the size of an entry. */
  admission: 7,
  /**
   * A node's record lists the partitions that wait for the node to return after a graceful stop (kept-partitions.ts).
   */
  keptPartitions: 9,
  /**
   * A partition's record lists the log ranges that were abandoned when it restarted from an incomplete copy
   * (abandoned-ranges.ts).
   */
  abandonedRanges: 9,
  /** The record has the access rules of the configuration that was last applied (security-record.ts). */
  appliedRules: 10,
  /** The topology and the votes in a node's data directory have checksums (consensus/consensus-store.ts). */
  checksums: 11,
  /** An entry's time to live is recorded if its other times do not imply it (replication/log/own-ttl.ts). */
  ownTtls: 12,
  /** A region can keep its entries when a partition starts over from a copy that may lack writes. */
  keepAfterLoss: 12,
  /** The codec byte of a cached absence is marked (wire/absences.ts). */
  absenceMarks: 12,
} as const

export type Feature = keyof typeof LEVEL_OF

/** The feature that each newer kind of change requires. */
const FEATURE_OF_CHANGE: Partial<Record<TopologyChange['kind'], Feature>> = {
  SilentRemoved: 'silentRemoved',
  GroupAltered: 'groupPlacing',
  FailoverBegun: 'failovers',
  FailoverEnded: 'failovers',
  AccessRulesChanged: 'security',
  CredentialRevoked: 'security',
  CredentialRestored: 'security',
  CallerKeyMade: 'security',
  AppliedRulesRecorded: 'appliedRules',
  AlertSet: 'alerts',
  AlertDropped: 'alerts',
  SitesChanged: 'sites',
  RegionRenumbered: 'sites',
  PartitionsKept: 'keptPartitions',
  WaitEnded: 'keptPartitions',
}

/** The feature that each newer region setting requires. */
const FEATURE_OF_SETTING: Partial<Record<SettingName, Feature>> = {
  coherent: 'coherentRegions',
  write: 'stores',
  maxPendingBytes: 'stores',
  maxEntryBytes: 'admission',
  keepAfterLoss: 'keepAfterLoss',
}

export function levelOf(topology: Topology): number {
  return topology.featureLevel ?? 1
}

/** Whether every member of the cluster knows the feature. Only then may it be used. */
export function isSupported(topology: Topology, feature: Feature): boolean {
  return isInLevel(levelOf(topology), feature)
}

export function isInLevel(level: number, feature: Feature): boolean {
  return level >= LEVEL_OF[feature]
}

/** Returns the lowest feature level that supports the region's value for this setting. */
function levelOfSetting(region: RegionSettings, name: SettingName): number {
  if (name === 'policy') return isEarlyPolicy(region.policy) ? 1 : LEVEL_OF.admission
  const feature = FEATURE_OF_SETTING[name]
  return feature !== undefined && region[name] ? LEVEL_OF[feature] : 1
}

/** Returns the feature level that a node must support to decode this change. */
export function levelOfChange(change: TopologyChange): number {
  if (change.kind === 'LevelRaised') return change.to
  if ('region' in change)
    return Math.max(...REGION_SETTINGS.map((name) => levelOfSetting(change.region, name)))
  if (change.kind === 'GroupCreated' && change.group.nodes !== undefined) return LEVEL_OF.groupPlacing
  if (change.kind === 'Recovered' && change.partitions.some(({ from }) => from !== undefined))
    return LEVEL_OF.abandonedRanges
  const feature = FEATURE_OF_CHANGE[change.kind]
  if (feature !== undefined) return LEVEL_OF[feature]
  return 'levelMax' in change && change.levelMax !== undefined ? LEVEL_OF.levelInRecord : 1
}
