/** The JSON that a node gives to the dashboard's page. Both come from one build, so this is no public interface. */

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
/** An hour. */
export const HISTORY_STEPS = 720
export const CHARTED_REGIONS_MAX = 6
export const KEYS_PER_PAGE = 100

/** By their path below `/dashboard/`. */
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
  /** The nodes whose data is lacking. */
  readonly missing: readonly string[]
}

export interface Rows<Row> extends Gathered {
  readonly rows: readonly Row[]
}

/** Of one step. Counts are per second. */
export interface RegionLoad {
  readonly hits: number
  readonly misses: number
  readonly writes: number
  readonly evictions: number
  /** The highest of all nodes. 0: no call was timed. */
  readonly p99Ms: number
  readonly bytes: number
  /** Reads and writes that failed. They are in none of the other counts. */
  readonly errors: number
  /** Reads that near caches answered, and those of them that found no entry. */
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

/** `stalled`: the node takes connections, or has one, but does not answer. */
export type Silence = 'unreachable' | 'stalled'

export interface NodeRow extends NodeViewMessage {
  /** Among the partitions of which it is primary: those that lack a copy, and those that are not served. */
  readonly incomplete: number
  readonly blocked: number
  readonly silence: Silence | undefined
  /** Undefined: the node is silent, starts, or runs an older release. */
  readonly load: NodeLoad | undefined
  /** Undefined: the node is silent. */
  readonly version: string | undefined
  /** Of its dashboard. */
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
  /** Quoted for a POSIX shell. */
  readonly commands: readonly string[]
}

export interface Overview {
  readonly nowMs: number
  readonly status: StatusReply
  /** The most severe first. */
  readonly problems: readonly Problem[]
  readonly nodes: readonly NodeRow[]
  /** The partitions whose primary answers, and can serve them. */
  readonly served: number
  readonly moves: readonly Move[]
  readonly groups: readonly GroupMessage[]
  readonly regions: readonly (RegionMessage & { readonly entries: number; readonly load: RegionLoad })[]
  readonly total: RegionLoad
  /** What arrives from other sites. */
  readonly siteLinks: readonly Omit<SiteLinkStatus, 'silentMs'>[]
}

export interface History extends Gathered {
  readonly regions: readonly string[]
  /** The oldest first. `loads` has the order of `regions`; null: nothing was recorded. */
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
  /** A text says why there is no list. */
  readonly stored: readonly StoredBackup[] | string
}

/** One page of the keys with a prefix. */
export interface ListedKeys {
  readonly keys: readonly string[]
  /** Where the next page begins, and the share of the region that lies before it. Undefined after the last page. */
  readonly next: { readonly cursor: string; readonly share: number } | undefined
}

export interface InspectedKey {
  readonly region: string
  readonly key: string
  readonly partition: number
  /** The primary first. */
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
