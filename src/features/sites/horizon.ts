/**
 * Replication between sites reads its stream of changes from the backlog, a bounded buffer of recent log records. A
 * change that has left the backlog can no longer be sent, or checked for conflicts. A *horizon* records, for one stream
 * at one replica, which local and imported changes have left (X6 and X8 in docs/internals/features/sites.md).
 *
 * Every replica updates its horizons as records leave the backlog. Only changes of the stream count, so the traffic of
 * other regions causes no gap, and an idle stream needs no records at all.
 */

import { type Cursor, type Position, START, withAdvancedCursor } from '../../wire/site-changes.ts'

/**
 * Describes a partition that started over with its complete saved log, so that its streams continue without a gap
 * (X15).
 */
interface Resumption {
  readonly partitionEpoch: number
  /** Monotonic time at which the log was resumed. */
  readonly atMs: number
  /** Wall-clock time at which this node first saw that the other sites had received all of the resumed log. */
  deliveredWallMs: number | undefined
}

export interface LinkedLog {
  /** The keys come from `horizonKey`. */
  horizons: Map<number, Horizon>
  resumed: Resumption | undefined
}

export class Horizon {
  /** For each site, the last of its changes that may be missing in the backlog. */
  lost: readonly Cursor[] = []
  /** The position at which the replica joined the log, if it joined late. All earlier changes are unknown to it. */
  unknownUntil: Position | undefined
  /** All other sites have received this site's changes up to this position. Only the primary maintains it. */
  delivered: Position = START
  /** The positions of the sites that are ahead of `delivered`, by site id. */
  readonly deliveredTo: Map<number, Position> = new Map()
  /** This site's changes up to this position were made before the newest site joined. */
  beforeNewest: Position = START
  /**
   * The tag invalidations that were known when a tagged entry was last copied to another site. Only the primary
   * maintains it.
   */
  tagsSeenAtLastCopy: readonly Cursor[] = []
  /**
   * For each sending site, where the next scan of the backlog for conflicts can resume. `seen` is what that site had
   * received when it made its last change, and `record` is the first backlog record beyond that.
   */
  readonly conflictScans: Map<number, { readonly seen: readonly Cursor[]; readonly record: number }> =
    new Map()

  constructor(blindUntil: Position | undefined) {
    this.unknownUntil = blindUntil
  }

  /** Records that the site's changes up to this position may be missing from the backlog. */
  lose(site: number, position: Position): void {
    this.lost = withAdvancedCursor(this.lost, site, position)
  }
}

/** The key of a horizon within its replica. */
export function horizonKey(regionId: number, isTagStream: boolean): number {
  return 2 * regionId + (isTagStream ? 1 : 0)
}
