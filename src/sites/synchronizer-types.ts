/** The public types of a synchronizer. */

import type { Version } from '../kernel/ids.ts'
import type { SiteLinkStatus } from '../wire/services/site-status.ts'
import type { Bus } from './bus.ts'

export interface SynchronizerOptions {
  /**
   * The expected name of this site. If this is set, the synchronizer refuses to run if the region lists the connected
   * cluster under a different site name.
   */
  readonly site?: string
  /**
   * The transport between the sites. The default is `direct()`, which connects to the addresses that `ringcache site
   * add` has recorded.
   */
  readonly bus?: Bus
  /**
   * Receives the errors from which the synchronizer recovers by retrying. By default, each error is emitted as a
   * process warning.
   */
  readonly onError?: (error: unknown) => void
  /**
   * The maximum size of the changes that are queued for one site. Beyond this limit, queued values are dropped, and the
   * site is told to delete their keys instead. Default 64 MiB.
   */
  readonly queueBytes?: number
}

/** One of two values that different sites wrote to the same key concurrently. */
export interface ConflictingValue<V = unknown> {
  readonly site: string
  readonly value: V
  /** The time of the write in milliseconds since the Unix epoch, by the clock of the writing site. */
  readonly writtenAt: number
}

/** The two values of a conflict: the winner, which all sites now hold, and the loser. */
export type ConflictVersions<V = unknown> = readonly [
  winner: ConflictingValue<V>,
  loser: ConflictingValue<V>,
] & {
  /** The version of the entry in this site after the conflict was decided. */
  readonly version: Version
}

export interface SyncOptions {
  /** The names of the sites that get the entries. By default, all other sites get them. */
  readonly regions?: readonly string[]
  /** Stops the call with ABORTED. */
  readonly signal?: AbortSignal
  /** Called after each batch of keys. */
  readonly onProgress?: (progress: SyncProgress) => void
}

/** A key, a list of keys, or glob patterns. */
export type SyncSelection =
  string | { readonly keys: readonly string[] } | { readonly pattern: string | readonly string[] }

export interface SyncProgress {
  /**
   * The number of entries that have arrived at every target site. An entry also counts if the site holds a newer
   * version. Arrival cannot be verified over Kafka, or without the `read` permission at the site. In those cases, an
   * entry counts once the broker or the site has accepted the message.
   */
  readonly sent: number
  /**
   * The number of sent entries that a target site does not hold afterwards, because the site had no room or the key was
   * removed meanwhile.
   */
  readonly dropped: number
  /** The number of keys that were not sent because they have no fresh entry. */
  readonly skipped: number
  /** The total size of the values that have arrived. */
  readonly bytes: number
}

export interface SynchronizerStatus {
  /** The name of this site. Empty while the region has no other sites. */
  readonly site: string
  /** Whether this process is currently the elected synchronizer, which sends and receives. */
  readonly isActive: boolean
  /**
   * The replication status for each site that sends to this site, combined over all nodes that answer. The lag is the
   * highest lag of any node, and the counters are summed.
   */
  readonly incoming: readonly SiteLinkStatus[]
  /**
   * The size of this process's queue for each site, and the age of its oldest change. A broadcast bus has one queue,
   * named `*`.
   */
  readonly outgoing: readonly {
    readonly site: string
    readonly queuedBytes: number
    readonly waitedMs: number
  }[]
}

/**
 * Sends the changes of a region to its other sites. Any number of synchronizers may run in a site, and a lock elects
 * the active synchronizer.
 */
export interface Synchronizer<V = unknown> extends AsyncDisposable {
  /**
   * Listens for conflicts, in which two sites have set the same key concurrently. The later write has already won when
   * the listener runs. Of the two sites, only the site whose name sorts first emits the event, in its active
   * synchronizer. Returns a function that removes the listener.
   */
  on(event: 'conflict', listener: (key: string, versions: ConflictVersions<V>) => unknown): () => void
  /**
   * Stores a merged value, with the tags and expiry of the conflict's winner. Resolves to false if the entry has
   * changed since the conflict.
   */
  resolveConflict(key: string, value: V, versions: ConflictVersions<V>): Promise<boolean>
  /**
   * Sends existing entries of any size to the other sites, without replacing a newer value or undoing a delete there.
   * This method works in any process, and resolves once the active synchronizer has delivered the entries.
   */
  syncAcrossRegions(what: SyncSelection, options?: SyncOptions): Promise<SyncProgress>
  status(): Promise<SynchronizerStatus>
  /** Stops this synchronizer, and lets another process take over. Closing the client has the same effect. */
  close(): Promise<void>
}
