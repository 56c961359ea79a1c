/**
 * Defines the features of each feature level of a cluster.
 *
 * Nodes of several releases work together while a cluster is upgraded. The cluster has one level, which every member
 * supports. Whatever a release adds to the changes, the record, the log or the frames between nodes belongs to a level,
 * and is not used before the record has that level. A commit raises the level once every member has announced the new
 * one (control/level-watch.ts). The level never falls.
 *
 * Invariant: every process in the record, unless it is gone, supports the record's level.
 *
 * **To add a feature**, name it in `LEVEL_OF` under the next level that has not been released (the first such feature
 * raises `SUPPORTED_LEVELS.max` in wire/feature-levels.ts). Then:
 * - *a kind of change*: append it to `KINDS` in change-codec.ts, and name its feature in `FEATURE_OF_CHANGE` here. The
 *   record refuses it before its level; propose it once `isSupported` is true.
 * - *a field of the record*: write and read it at the end of the tail in codec.ts, from its level on.
 * - *a setting of a region*: add it to `LATER_SETTINGS` in record-codec.ts, and to `FEATURE_OF_SETTING` here.
 * - *a kind of effect*: add it to `EffectKind`, and have the primary log it only if `isSupported` is true for its
 *   topology.
 * - *a type of frame between nodes*, or a field of one: add it to `FrameType`; send it only if `isSupported` is true.
 *
 * Readers need no such check: a node that receives data of a later level reports that it must be upgraded.
 */

import type { TopologyChange } from '../changes.ts'
import { isEarlyPolicy, REGION_SETTINGS, type RegionSettings, type SettingName } from '../region-settings.ts'
import type { Topology } from '../topology.ts'

/** The level from which a feature may be used. */
const LEVEL_OF = {
  /** The record of nodes contains its level, and a joining process announces the highest level it supports. */
  levelInRecord: 2,
  /** Entries have a grace period, in which they are stale. */
  grace: 3,
  /** Invalidations of tags are logged and copied with the data. */
  tagInvalidations: 3,
  /** A process that is only silent leaves single partitions (change SilentRemoved, frames SILENCE and SILENT). */
  silentRemoved: 4,
  /** The record is hashed, and its changes are kept on disks, by partition. */
  recordInParts: 4,
  /** Regions may be coherent: the record says so, and primaries wait for clients with near caches. */
  coherentRegions: 5,
  /** Copies of entries include the version of the value if only the expiry changed since. */
  valueVersions: 5,
  /** Locks are entries of hidden regions (replication/state/regions/hidden-regions.ts). */
  locks: 5,
  /** The record has access rules and revoked credentials (security-record.ts). */
  security: 6,
  /** The record names its last forced recovery, and so do the greetings of nodes (control/recovery/lineage.ts). */
  forcedRecovery: 7,
  /** Nodes tell primaries how much of their memory these may fill (frame MEMORY_QUOTA). */
  allowances: 7,
  /** The ring names the nodes that an operator has failed over. */
  failovers: 7,
  /** A placement group may have nodes of its own, and its factor and nodes may change. */
  groupPlacing: 7,
  /**
   * Nodes order invalidations of tags by invalidation stamps, which they tell each other, and entries have write
   * stamps.
   */
  tagMarks: 7,
  /** A key holds a state for each of its rate limits (replication/primary/key-limits.ts). */
  severalLimits: 7,
  /** Regions may write to a database: the record says how, and the log has pending records and staged batches. */
  stores: 7,
  /** The id of a cluster founded at this level tells when that was, and fencing tokens start from there (cluster-id.ts). */
  foundingTime: 7,
  /** The entry of a lock has the name and address of its holder. */
  lockHolders: 7,
  /** The record has the alerts that were set at run time (alerts.ts). */
  alerts: 7,
  /** Regions may be linked with those of other clusters: the record names the sites (sites.ts), and the log has imports. */
  sites: 7,
  /** Regions may have the policies s3-fifo and w-tinylfu, and a largest entry. */
  admission: 7,
  /** Replicas compare their values on request (frames VERIFY and VERIFIED). */
  contentCheck: 8,
  /** A clear may hide its entries, which further records remove (replication/primary/clear-steps.ts). */
  clearSteps: 8,
  /** A medium value travels with its record (frame RECORD_VALUE). */
  recordValues: 8,
  /** The log may hold the answer of an operation that changed nothing (replication/primary/recorded-answers.ts). */
  recordedAnswers: 9,
  /** The record of a node lists the partitions that wait for it after its orderly stop (kept-partitions.ts). */
  keptPartitions: 9,
  /** The record of a partition lists the parts of its log that start-overs went without (abandoned-ranges.ts). */
  abandonedRanges: 9,
  /** Nodes tell each other how long a client session has been idle (replication/followers/session-watermarks.ts). */
  sessionIdleTimes: 9,
} as const

export type Feature = keyof typeof LEVEL_OF

/** Kinds of changes that some releases do not know. */
const FEATURE_OF_CHANGE: Partial<Record<TopologyChange['kind'], Feature>> = {
  SilentRemoved: 'silentRemoved',
  GroupAltered: 'groupPlacing',
  FailoverBegun: 'failovers',
  FailoverEnded: 'failovers',
  AccessRulesChanged: 'security',
  CredentialRevoked: 'security',
  CredentialRestored: 'security',
  CallerKeyMade: 'security',
  AlertSet: 'alerts',
  AlertDropped: 'alerts',
  SitesChanged: 'sites',
  RegionRenumbered: 'sites',
  PartitionsKept: 'keptPartitions',
  WaitEnded: 'keptPartitions',
}

/** Settings of a region that some releases do not know. */
const FEATURE_OF_SETTING: Partial<Record<SettingName, Feature>> = {
  coherent: 'coherentRegions',
  write: 'stores',
  maxPendingBytes: 'stores',
  maxEntryBytes: 'admission',
}

export function levelOf(topology: Topology): number {
  return topology.featureLevel ?? 1
}

/** Whether every member of the cluster knows the feature. Only then may it be used. */
export function isSupported(topology: Topology, feature: Feature): boolean {
  return isInLevel(levelOf(topology), feature)
}

export function levelFor(feature: Feature): number {
  return LEVEL_OF[feature]
}

export function isInLevel(level: number, feature: Feature): boolean {
  return level >= LEVEL_OF[feature]
}

/** The lowest level whose nodes can read this setting of the region. */
export function levelOfSetting(region: RegionSettings, name: SettingName): number {
  if (name === 'policy') return isEarlyPolicy(region.policy) ? 1 : LEVEL_OF.admission
  const feature = FEATURE_OF_SETTING[name]
  return feature !== undefined && region[name] ? LEVEL_OF[feature] : 1
}

/** The lowest level whose nodes can read the change. */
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
