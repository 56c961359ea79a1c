/** The status that nodes report about the replication between sites. */

/** The lag above which events, the dashboard and `ringcache site status` report a link between sites as lagging. */
export const LAGGING_MS = 10_000

/**
 * The status of a region's incoming replication from one other site. A node reports only on the partitions for which it
 * is the primary. The counters begin at the start of the node's process.
 */
export interface SiteLinkStatus {
  readonly region: string
  /** The name of the sending site. */
  readonly site: string
  /**
   * The replication lag: all changes that the site made at least this long ago have arrived in all partitions.
   * Heartbeats update the lag every second, so it can exceed the link's delay by up to a second. The lag grows while
   * the link is down or no synchronizer runs. It is measured by comparing the wall clocks of the two sites.
   */
  readonly lagMs: number
  /** The time since the site's last message, or undefined if no message has arrived at this node. */
  readonly silentMs: number | undefined
  /** The number of changes that have arrived from the site. */
  readonly imported: number
  /** The number of times that a partition has missed some of the site's changes. */
  readonly gaps: number
  /** The number of sets that arrived while a local set of the same key was still on its way to the other site. */
  readonly conflicts: number
  /**
   * The number of replicated sets that were turned into deletes. This happens if a value is too large, has waited too
   * long, or cannot be ordered relative to local changes.
   */
  readonly dropped: number
}

/** The status of one region's replication to one other site. */
export interface SiteDelivery {
  readonly region: string
  /** The name of the receiving site. */
  readonly site: string
  /**
   * The age of the oldest change or heartbeat that has not reached the site or the broker. This age also grows while no
   * synchronizer runs in the local site.
   */
  readonly waitedMs: number
}

/** The reasons for which cross-site replication clears a partition of a region automatically. */
export const EMPTYING_CAUSES = {
  restart: 'this site started over without its last changes',
  'other-restart': 'another site started over without its last changes',
  gap: 'changes of another site are missing',
  'tag-gap': 'tag invalidations of another site may be missing',
  'new-source': 'it follows a new source',
  'reserved-key': 'a synchronizer lacks the role of an entry that changed',
} as const
export type EmptyingCause = keyof typeof EMPTYING_CAUSES

/** Counts how often a non-empty partition of the region was cleared for one cause, since the node started. */
export interface SiteEmptying {
  readonly region: string
  readonly cause: EmptyingCause
  readonly partitions: number
}
