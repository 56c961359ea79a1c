/**
 * Reads this site's own changes from the backlog (the node's newest log records), in the form in which they are sent to
 * other sites (X2). A stream holds the changes of one partition, or the tag invalidations of a region. A place is a
 * read position in a stream, and a part is what one read returns.
 *
 * Invariant: a part skips no committed change after the requested place, unless its `from` says that it begins later.
 */

import { type Engine, NO_ENTRY } from '../../engine/engine.ts'
import { admits } from '../../engine/entry-tags.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import type { Clock } from '../../kernel/clock.ts'
import type { RoleTags } from '../../kernel/role-tags.ts'
import { type BrokenRules, isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { Replicator } from '../../replication/replicator.ts'
import { NO_RECORD } from '../../replication/state/replicas/backlog.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import { withoutAbsenceMark } from '../../wire/absences.ts'
import { INLINE_VALUE_BYTES_MAX } from '../../wire/frames.ts'
import {
  cursorOf,
  hasValue,
  isAfter,
  isOfTagStream,
  later,
  type Position,
  removal,
  type SiteChange,
  START,
  unnamedRemoval,
} from '../../wire/site-changes.ts'
import type { FeedPart, FeedPlace } from '../../wire/site-requests.ts'
import type { Link } from './link.ts'
import type { Links } from './links.ts'
import { NO_BYTES, type NotedEffect, type NoteFilter, notedEffects, positionOf } from './site-notes.ts'

/** A part ends after the record with which it exceeds this size. */
const PART_BYTES = 64 * 1024
/** Once the changes of one record exceed this size, its further values are sent as removals. */
const RECORD_BYTES_MAX = 256 * 1024
/** The most bytes that a change takes besides its name, tags and value. */
const CHANGE_OVERHEAD_BYTES = 96

export interface StreamReaderPorts {
  readonly links: Links
  readonly engine: Engine
  readonly replicator: Replicator
  readonly clock: Clock
  readonly brokenRules: BrokenRules | undefined
}

/** How many more records may be read, and bytes be added, for one answer. */
export interface Budget {
  records: number
  bytes: number
}

type FeedChange = FeedPart['changes'][number]

export class StreamReader {
  readonly #ports: StreamReaderPorts

  constructor(ports: StreamReaderPorts) {
    this.#ports = ports
  }

  /** Reads a stream's changes after the requested place. @returns undefined if nothing has changed */
  read(link: Link, requestedPlace: FeedPlace, roles: RoleTags, budget: Budget): FeedPart | undefined {
    const { replicator, brokenRules } = this.#ports
    const { backlog } = replicator
    const { stream } = requestedPlace
    const replica = replicator.replica(link.partitionOf(stream))
    if (replica?.role !== 'primary')
      return { place: requestedPlace, state: 'elsewhere', from: undefined, to: undefined, changes: [] }
    const { partitionEpoch, lastEpoch, lastSequence } = replica
    const isSameEpoch = partitionEpoch === requestedPlace.partitionEpoch
    if (
      isSameEpoch &&
      requestedPlace.read.epoch === lastEpoch &&
      requestedPlace.read.sequence === lastSequence
    )
      return undefined
    const isTagStream = stream === link.tagStream
    const { lost, delivered } = this.#ports.links.resolvedHorizon(replica, link, isTagStream)
    const earliestPosition = later(cursorOf(lost, link.self.id) ?? START, delivered)
    const from = isAfter(earliestPosition, requestedPlace.read) ? earliestPosition : undefined
    let readPosition = from ?? requestedPlace.read
    let lastRecord = requestedPlace.record - 1
    let to: Position | undefined
    const changes: FeedChange[] = []
    const commitSequence = isRuleEnabled(brokenRules, 'site-sends-committed')
      ? replica.commitSequence
      : lastSequence
    const budgetFloor = Math.max(0, budget.bytes - PART_BYTES)
    let record = this.#firstRecordAfter(replica, readPosition, lastRecord)
    // Skip to the end of the log if the log is fully committed and the backlog (the records still in memory) has
    // nothing after `readPosition`. Any later records that have left the backlog held no changes to send.
    if (record === NO_RECORD && commitSequence >= lastSequence)
      readPosition = later(readPosition, { epoch: lastEpoch, sequence: lastSequence })
    const isOwn: NoteFilter = (site, kind, { regionId }) =>
      site === link.self.id && regionId === link.region.regionId && isOfTagStream(kind) === isTagStream
    const hasCommittedRecord = (): boolean =>
      record !== NO_RECORD && backlog.sequence(record) <= commitSequence
    for (
      ;
      hasCommittedRecord() && budget.bytes > budgetFloor && budget.records-- > 0;
      record = backlog.next(record)
    ) {
      readPosition = positionOf(backlog, record)
      lastRecord = record
      const ownEffects = notedEffects(backlog, record, isOwn)
      if (ownEffects.length > 0) to = readPosition
      changes.push(...this.#changesOf(replica, link, ownEffects, roles, budget))
    }
    // A replica that joined in the new epoch has no earlier records to serve. So `to` is set even without changes,
    // which moves the cursors of the other sites past those records.
    if (!isSameEpoch) to = readPosition
    const place = { stream, read: readPosition, record: lastRecord + 1, partitionEpoch }
    return { place, state: hasCommittedRecord() ? 'behind' : 'current', from, to, changes }
  }

  /**
   * The first record after the position. @param hint a record that may lie at the position, which shortens the search
   */
  #firstRecordAfter(replica: Replica, position: Position, hint: number): number {
    const { backlog } = this.#ports.replicator
    if (replica.firstRecord < backlog.first) return NO_RECORD
    const isBefore = (record: number): boolean => !isAfter(positionOf(backlog, record), position)
    const isInBacklog =
      hint >= replica.firstRecord && hint < backlog.end && backlog.partition(hint) === replica.partition
    let record = isInBacklog && isBefore(hint) ? hint : replica.firstRecord
    while (record !== NO_RECORD && isBefore(record)) record = backlog.next(record)
    return record
  }

  /** The changes of one record. Several changes of the same key are merged into their result. */
  #changesOf(
    replica: Replica,
    link: Link,
    effects: readonly NotedEffect[],
    roles: RoleTags,
    budget: Budget,
  ): FeedChange[] {
    const byName = new Map<string, FeedChange>()
    const budgetFloor = budget.bytes - RECORD_BYTES_MAX
    const { beforeNewest } = this.#ports.links.horizon(replica, link.region.regionId, false)
    for (const notedEffect of effects) {
      let feedChange =
        notedEffect.note.kind === 'copy'
          ? this.#changeForCopy(replica, notedEffect)
          : this.#changeForEffect(replica, notedEffect)
      if (feedChange === undefined) continue
      const { kind, name, position } = feedChange.change
      const isHidden = this.#isHidden(replica, link, feedChange.change, roles)
      if (kind === 'copy' && isHidden) continue
      // A value from before the newest site joined is not sent, because that site may have missed what replaced it.
      const predatesNewestSite = kind !== 'copy' && !isAfter(position, beforeNewest)
      const omitsValue = predatesNewestSite || notedEffect.effect.staged || budget.bytes < budgetFloor
      if (isHidden) feedChange = { change: unnamedRemoval(name, position), large: undefined }
      else if (hasValue(kind) && (link.sites.mode === 'invalidate' || omitsValue)) {
        const removalKind = link.sites.mode === 'invalidate' ? 'delete' : 'dropped'
        feedChange = { change: removal(removalKind, name, position), large: undefined }
      }
      const key = effects.length === 1 ? '' : Buffer.from(name).toString('latin1')
      const earlierChange = byName.get(key)?.change
      const { expiresAtMs } = feedChange.change
      if (feedChange.change.kind === 'expiry' && earlierChange !== undefined)
        feedChange = {
          change:
            hasValue(earlierChange.kind) || earlierChange.kind === 'expiry'
              ? { ...earlierChange, expiresAtMs }
              : earlierChange,
          large: undefined,
        }
      byName.set(key, feedChange)
      budget.bytes -= bytesOf(feedChange.change)
    }
    return [...byName.values()]
  }

  /** Whether the change concerns an entry that is reserved for other roles (X14). */
  #isHidden(
    { partition }: Replica,
    link: Link,
    { name, position, value }: SiteChange,
    roles: RoleTags,
  ): boolean {
    if (roles === undefined) return false
    const { engine, replicator } = this.#ports
    const { reservedRemovals } = replicator.parts.applier
    let tags = value?.tags
    if (tags === undefined && !reservedRemovals.isEmpty) {
      const hash = engine.hashKey(link.region.regionId, name, 0, name.length)
      tags = reservedRemovals.tagsOf(partition, position.sequence, hash)
    }
    return tags !== undefined && !admits(tags, 0, tags.length, roles)
  }

  /** Converts an effect (a logged write) into a change, whose bytes are views of the backlog. */
  #changeForEffect(replica: Replica, { note, effect, bytes }: NotedEffect): FeedChange {
    const { kind, position, timeMs, seen, tagsSeen } = note
    const { codec, tagCount, tagsStart, tagsEnd } = effect
    const carriesValue = hasValue(kind)
    const change: SiteChange = {
      kind,
      position,
      timeMs,
      seen,
      name: bytes.subarray(effect.keyStart, effect.keyEnd),
      expiresAtMs: carriesValue || kind === 'expiry' ? this.#toWallMs(replica, effect.expiresAtMs) : 0,
      graceMs:
        kind === 'expiry' ? effect.ttlMs : carriesValue || kind === 'tag' ? effect.graceMs : note.staleMs,
      value: carriesValue
        ? {
            codec: withoutAbsenceMark(codec),
            tagCount,
            tags: tagCount > 0 ? bytes.subarray(tagsStart, tagsEnd) : NO_BYTES,
            isOld: false,
            tagsSeen,
            bytes: bytes.subarray(effect.valueStart, effect.valueEnd),
          }
        : undefined,
    }
    return { change, large: undefined }
  }

  /**
   * Builds the change for a COPY from the stored entry, because the log holds only its key.
   * @returns undefined if the entry has changed since
   */
  #changeForCopy(replica: Replica, { note, effect, bytes }: NotedEffect): FeedChange | undefined {
    const { engine, replicator } = this.#ports
    const { regionId, keyStart, keyEnd } = effect
    const { kind, position, timeMs, seen, tagsSeen } = note
    const hash = engine.hashKey(regionId, bytes, keyStart, keyEnd)
    const entry = engine.find(replica.partition, regionId, hash, bytes, keyStart, keyEnd)
    if (entry === NO_ENTRY || !engine.isFresh(entry, replicator.timeMs(replica))) return undefined
    const version = { epoch: engine.valueEpoch(entry), sequence: engine.valueSequence(entry) }
    if (isAfter(version, position)) return undefined
    const isLarge = engine.valueBytes(entry) > INLINE_VALUE_BYTES_MAX
    const [tags, value] = [new ByteWriter(64), new ByteWriter(64)]
    engine.copyTags(entry, tags)
    if (!isLarge) engine.copyValue(entry, value)
    const change: SiteChange = {
      kind,
      position,
      timeMs,
      seen,
      name: bytes.subarray(keyStart, keyEnd),
      expiresAtMs: this.#toWallMs(replica, engine.expiresAtMs(entry)),
      graceMs: engine.graceMs(entry),
      value: {
        codec: engine.codec(entry),
        tagCount: engine.tagCount(entry),
        tags: tags.toBytes(),
        isOld: engine.stamp(entry) < engine.invalidationStamps.highest,
        tagsSeen,
        bytes: value.toBytes(),
      },
    }
    return { change, large: isLarge ? version : undefined }
  }

  /** Converts an expiry to wall clock time, because other sites do not share the partition's clock (X7). */
  #toWallMs(replica: Replica, endMs: number): number {
    const { replicator, clock } = this.#ports
    return endMs === 0 ? 0 : Math.max(1, Math.floor(endMs - replicator.timeMs(replica) + clock.wallMs()))
  }
}

function bytesOf({ name, value }: SiteChange): number {
  return (
    CHANGE_OVERHEAD_BYTES + name.length + (value === undefined ? 0 : value.tags.length + value.bytes.length)
  )
}
