/**
 * When a node stops in an orderly way, some of its changes may not have reached other sites yet. This file saves what
 * the next process needs to send them and to resolve conflicts (X15). For each partition, that is the end of its
 * backlog (the recent log records) and its *horizons*: the positions up to which changes were delivered or have left
 * the backlog.
 */

import type { NodeState } from '../../replication/state/node-state.ts'
import type { ReservedRemovals } from '../../replication/state/regions/reserved-entries.ts'
import { type Backlog, NO_RECORD } from '../../replication/state/replicas/backlog.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import { blob, flag, type Layout, list, struct, varint } from '../../wire/layouts.ts'
import {
  CURSORS,
  type Cursor,
  isAfter,
  isOfTagStream,
  POSITION,
  type Position,
} from '../../wire/site-changes.ts'
import { decode, encode } from '../../wire/site-requests.ts'
import { Horizon, horizonKey } from './horizon.ts'
import type { Link } from './link.ts'
import type { Links } from './links.ts'
import { type NotedEffect, notedEffects, positionOf } from './site-notes.ts'

/**
 * This many bytes of a partition's newest records are saved even if they were delivered, to detect conflicts with
 * values from other sites. An arriving value is dropped if the records needed for that check are gone.
 */
const DELIVERED_BYTES_MAX = 4 * 1024 * 1024
/** The most bytes of records saved for a partition, so that they fit one snapshot record. Older changes are lost. */
const RECORDS_BYTES_MAX = 32 * 1024 * 1024

interface SavedHorizon {
  readonly regionId: number
  /** The version of the region's list of sites. */
  readonly version: number
  readonly isOfTags: boolean
  /** For each site, the position up to which its changes have left the backlog. */
  readonly lost: readonly Cursor[]
  readonly delivered: Position
  readonly beforeNewest: Position
}

interface SavedRecord {
  readonly position: Position
  readonly effect: Uint8Array
  /** The tags of the role-restricted entries that this record has changed, as held by `ReservedRemovals`. */
  readonly reserved: readonly { readonly hash: number; readonly tags: Uint8Array }[]
}

interface SavedLog {
  readonly horizons: readonly SavedHorizon[]
  readonly epochBeforeFirst: number
  readonly records: readonly SavedRecord[]
}

const SAVED_LOG: Layout<SavedLog> = struct<SavedLog>({
  horizons: list(
    struct<SavedHorizon>({
      regionId: varint,
      version: varint,
      isOfTags: flag,
      lost: CURSORS,
      delivered: POSITION,
      beforeNewest: POSITION,
    }),
    'horizons',
  ),
  epochBeforeFirst: varint,
  records: list(
    struct<SavedRecord>({
      position: POSITION,
      effect: blob,
      reserved: list(
        struct<SavedRecord['reserved'][number]>({ hash: varint, tags: blob }),
        'reserved entries',
      ),
    }),
    'records',
  ),
})

export interface SavedLogsParts extends NodeState {
  readonly links: Links
}

export class SavedLogs {
  readonly #node: SavedLogsParts
  readonly #backlog: Backlog
  readonly #reservedRemovals: ReservedRemovals
  /** The partitions whose saved log lacks changes that were not delivered. */
  readonly #truncatedPartitions = new Set<number>()
  #formerPrimaries: ReadonlySet<Replica> = new Set()

  constructor(node: SavedLogsParts, backlog: Backlog, reserved: ReservedRemovals) {
    this.#node = node
    this.#backlog = backlog
    this.#reservedRemovals = reserved
  }

  /** A warning for the operator if the saved logs lack changes that other sites have not received. */
  get lossWarning(): string | undefined {
    if (this.#truncatedPartitions.size === 0) return undefined
    return `${this.#truncatedPartitions.size} partitions have changes that other sites lack, before the last ${RECORDS_BYTES_MAX / 2 ** 20} MiB of their log. Unless another replica sends them, those sites may empty the partitions: let the synchronizer catch up before nodes stop`
  }

  /** Call it before other nodes take over, so that `lossWarning` still covers the partitions that this node has led. */
  rememberPrimaries(): void {
    this.#formerPrimaries = new Set(this.#node.replicas.primaries)
  }

  /** Encodes the replica's log. It is empty if no region of the partition is linked to other sites. */
  save(replica: Replica): Uint8Array {
    const { links } = this.#node
    const backlog = this.#backlog
    const partitionLinks = links.ofPartition(replica.partition)
    if (partitionLinks.length === 0)
      return encode(SAVED_LOG, { horizons: [], epochBeforeFirst: replica.lastEpoch, records: [] })
    const backlogRecords: number[] = []
    for (let record = replica.firstRecord; record >= backlog.first; record = backlog.next(record))
      backlogRecords.push(record)
    const omittedCount = this.#countOmitted(replica, partitionLinks, backlogRecords)
    // The saved horizons treat the omitted records as if they had left the backlog.
    const omitted = backlogRecords.slice(0, omittedCount).flatMap((record) => notedEffects(backlog, record))
    const horizons = partitionLinks.flatMap((link) =>
      [false, true].map((isOfTags) => {
        const { regionId } = link.region
        const { lost, delivered, beforeNewest } = links.resolvedHorizon(replica, link, isOfTags)
        const horizon = Object.assign(new Horizon(undefined), { lost })
        for (const { note, effect } of omitted)
          if (effect.regionId === regionId && isOfTagStream(note.kind) === isOfTags)
            horizon.lose(note.site, note.position)
        return {
          regionId,
          version: link.sites.version,
          isOfTags,
          lost: horizon.lost,
          delivered,
          beforeNewest,
        }
      }),
    )
    const lastOmittedRecord = backlogRecords[omittedCount - 1]
    return encode(SAVED_LOG, {
      horizons,
      epochBeforeFirst:
        lastOmittedRecord === undefined ? replica.epochBeforeFirst : backlog.epoch(lastOmittedRecord),
      records: backlogRecords.slice(omittedCount).map((record) => this.#toSavedRecord(record)),
    })
  }

  /** Restores a saved log for a replica that starts at its end. Does nothing if the list of sites has changed since. */
  resume(replica: Replica, bytes: Uint8Array, partitionEpoch: number): void {
    const { links, clock } = this.#node
    const { partition } = replica
    const backlog = this.#backlog
    const { horizons, epochBeforeFirst, records } = decode(SAVED_LOG, bytes)
    const hasSameSites = links
      .ofPartition(partition)
      .every(({ region, sites }) =>
        horizons.some(
          (candidate) => candidate.regionId === region.regionId && candidate.version === sites.version,
        ),
      )
    if (!hasSameSites || horizons.length === 0) return
    const log = links.logOf(replica)
    log.resumed = { partitionEpoch, atMs: clock.monotonicMs(), deliveredWallMs: undefined }
    log.horizons = new Map(
      horizons.map(({ regionId, isOfTags, lost, delivered, beforeNewest }) => [
        horizonKey(regionId, isOfTags),
        Object.assign(new Horizon(undefined), { lost, delivered, beforeNewest }),
      ]),
    )
    replica.epochBeforeFirst = epochBeforeFirst
    for (const {
      position: { epoch, sequence },
      effect,
      reserved,
    } of records) {
      for (const { hash, tags } of reserved)
        this.#reservedRemovals.recordRemoval(partition, sequence, hash, new Uint8Array(tags))
      replica.lastRecord = backlog.append(
        partition,
        epoch,
        sequence,
        effect,
        effect.length,
        replica.lastRecord,
        undefined,
      )
      if (replica.firstRecord === NO_RECORD) replica.firstRecord = replica.lastRecord
    }
  }

  /** Returns how many of the oldest records are not saved. If some are undelivered, `lossWarning` will report it. */
  #countOmitted(
    replica: Replica,
    partitionLinks: readonly Link[],
    backlogRecords: readonly number[],
  ): number {
    const { links } = this.#node
    const backlog = this.#backlog
    const sendingLinks = partitionLinks.filter(({ sends }) => sends)
    if (sendingLinks.length === 0) return backlogRecords.length
    const firstWithin = (bytesMax: number): number => {
      let bytes = 0
      return (
        1 +
        backlogRecords.findLastIndex((record) => {
          bytes += backlog.effectBytes(record)
          return bytes > bytesMax
        })
      )
    }
    const isUndelivered = ({ note, effect }: NotedEffect): boolean =>
      sendingLinks.some(
        ({ self, region: { regionId } }) =>
          note.site === self.id &&
          effect.regionId === regionId &&
          isAfter(note.position, links.horizon(replica, regionId, isOfTagStream(note.kind)).delivered),
      )
    const [firstSavableIndex, firstRecentIndex] = [
      firstWithin(RECORDS_BYTES_MAX),
      firstWithin(DELIVERED_BYTES_MAX),
    ]
    // Only a primary learns what was delivered.
    const hasUndeliveredChange = (record: number): boolean =>
      notedEffects(backlog, record).some(isUndelivered)
    const wasPrimary = replica.role === 'primary' || this.#formerPrimaries.has(replica)
    if (wasPrimary && backlogRecords.slice(0, firstSavableIndex).some(hasUndeliveredChange))
      this.#truncatedPartitions.add(replica.partition)
    const firstSavedIndex = backlogRecords.findIndex(
      (record, index) =>
        index >= firstSavableIndex &&
        notedEffects(backlog, record).some(
          (candidate) => index >= firstRecentIndex || isUndelivered(candidate),
        ),
    )
    return firstSavedIndex < 0 ? backlogRecords.length : firstSavedIndex
  }

  #toSavedRecord(record: number): SavedRecord {
    const backlog = this.#backlog
    const position = positionOf(backlog, record)
    const reserved = (this.#reservedRemovals.isEmpty ? [] : notedEffects(backlog, record)).flatMap(
      ({ effect, bytes }) => {
        const hash = this.#node.engine.hashKey(effect.regionId, bytes, effect.keyStart, effect.keyEnd)
        const tags = this.#reservedRemovals.tagsOf(backlog.partition(record), position.sequence, hash)
        return tags === undefined ? [] : { hash, tags }
      },
    )
    return { position, effect: backlog.view(record), reserved }
  }
}
