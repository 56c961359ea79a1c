/**
 * The types of the JSON that a node serves to the dashboard page. This is not a public interface, because the node and
 * the page come from the same build.
 */

import type {
  BigKeyMessage,
  ClientMessage,
  EndedRunMessage,
  EventMessage,
  GroupMessage,
  HotKeyMessage,
  JobMessage,
  NodeViewMessage,
  RegionMessage,
  SlowCallMessage,
  StatusReply,
} from './admin.ts'
import type { RegionAdvice } from './admin-curves.ts'
import type { SiteLinkStatus } from './site-status.ts'

export const STEP_MS = 5_000
/** The number of STEP_MS intervals in the dashboard's history, which add up to one hour. */
export const HISTORY_STEPS = 720
export const CHARTED_REGIONS_MAX = 6
export const KEYS_PER_PAGE = 100

/** The response type of each route, by its path below `/dashboard/`. */
export interface DashboardRoutes {
  readonly overview: Overview
  readonly history: History
  readonly hot: Rows<OnNode<HotKeyMessage>>
  readonly big: Rows<OnNode<BigKeyMessage>>
  readonly slow: Rows<OnNode<SlowCallMessage>>
  readonly clients: Rows<ClientMessage>
  readonly advice: Rows<RegionAdvice>
  readonly events: Rows<EventMessage>
  readonly backups: Backups
  readonly key: InspectedKey
  readonly keys: ListedKeys
}

export type OnNode<Row> = Row & { readonly nodeId: string }

export interface Gathered {
  /** The nodes whose data is missing from this response. */
  readonly missing: readonly string[]
}

export interface Rows<Row> extends Gathered {
  readonly rows: readonly Row[]
}

/** The load of a region during one STEP_MS interval. Counts are per second. */
export interface RegionLoad {
  readonly hits: number
  readonly misses: number
  readonly writes: number
  readonly evictions: number
  /** The highest 99th-percentile latency of any node, or 0 if no call was timed. */
  readonly p99Ms: number
  readonly bytes: number
  /** The failed reads and writes, which are not included in the other counts. */
  readonly errors: number
  /** The reads that near caches answered. `nearAbsent` counts the subset that found no entry. */
  readonly nearHits: number
  readonly nearAbsent: number
}

export interface NodeLoad {
  readonly perSecond: number
  readonly memoryBytes: number
  readonly limitBytes: number
  /** The longest pause of the event loop within a minute. */
  readonly pauseMs: number
  readonly snapshot: { readonly atMs: number; readonly bytes: number; readonly entries: number } | undefined
}

/** The reason why a node gave no answer. A `stalled` node is connected or accepts connections, but does not respond. */
export type Silence = 'unreachable' | 'stalled'

export interface NodeRow extends NodeViewMessage {
  /**
   * Two counts of the partitions that have this node as their primary. `incomplete` partitions lack a replica, and
   * `blocked` partitions are not served.
   */
  readonly incomplete: number
  readonly blocked: number
  readonly silence: Silence | undefined
  /** The node's load, or undefined if the node does not answer or is starting. */
  readonly load: NodeLoad | undefined
  /** The node's release version, or undefined if the node does not answer. */
  readonly version: string | undefined
  /** The URL of this node's dashboard. */
  readonly url: string | undefined
}

export interface Move {
  readonly from: string
  readonly to: string
  readonly partitions: number
  readonly running: number
}

export interface Problem {
  readonly severity: 'critical' | 'warning' | 'info'
  readonly title: string
  readonly advice: string
  /** Suggested commands for the problem, quoted for a POSIX shell. */
  readonly commands: readonly string[]
}

export interface Overview {
  readonly nowMs: number
  readonly status: StatusReply
  /** The cluster's problems, with the most severe problem first. */
  readonly problems: readonly Problem[]
  readonly nodes: readonly NodeRow[]
  /** The number of partitions whose primary responds and can serve them. */
  readonly served: number
  readonly moves: readonly Move[]
  readonly groups: readonly GroupMessage[]
  readonly regions: readonly (RegionMessage & { readonly entries: number; readonly load: RegionLoad })[]
  readonly total: RegionLoad
  /** The status of the incoming replication links from other sites. */
  readonly siteLinks: readonly Omit<SiteLinkStatus, 'silentMs'>[]
}

export interface History extends Gathered {
  readonly regions: readonly string[]
  /**
   * The samples, oldest first. `loads[i]` is the load of `regions[i]`, or null if nothing was recorded for that region.
   */
  readonly steps: readonly { readonly atMs: number; readonly loads: readonly (RegionLoad | null)[] }[]
}

export interface StoredBackup {
  readonly name: string
  readonly state: string
  readonly startedMs: number
  readonly entries: number
  readonly storedBytes: number
}

export interface Backups {
  readonly jobs: readonly JobMessage[]
  readonly runs: readonly EndedRunMessage[]
  /** The stored backups, or a message that explains why they cannot be listed. */
  readonly stored: readonly StoredBackup[] | string
}

/** One page of the listing of keys that have a given prefix. */
export interface ListedKeys {
  readonly keys: readonly string[]
  /**
   * The cursor of the next page, and the fraction of the region that has been scanned so far. Undefined on the last
   * page.
   */
  readonly next: { readonly cursor: string; readonly share: number } | undefined
}

export interface InspectedKey {
  readonly region: string
  readonly key: string
  readonly partition: number
  /** The nodes that hold the key's partition, with the primary first. */
  readonly copies: readonly string[]
  readonly entry:
    | {
        readonly bytes: number
        readonly encoding: string
        readonly version: string
        readonly createdMs: number
        readonly expiresMs: number | undefined
        readonly isStale: boolean
        readonly tags: readonly string[]
        /** The start of the value, or the reason why it cannot be shown. */
        readonly preview: string
      }
    | undefined
}
