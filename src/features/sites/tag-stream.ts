/**
 * Replicates tag invalidations between sites (rules X11 and X12 of docs/internals/features/sites.md). A tag spans partitions, so
 * its invalidation needs one log position that other sites can refer to.
 *
 * Every invalidation, whether local or imported, is therefore first *announced* by one log record in the region's first
 * partition, and then carried out in all partitions. The announcement has an invalidation stamp (a Lamport timestamp),
 * and the tags get a higher stamp.
 *
 * A value from another site says which announcements that site had received. From them, the importer derives the
 * value's own Lamport timestamp, its write stamp (sites/announcements.ts). If a tag of the value has a later
 * invalidation stamp, the value is refused, or hidden from reads that name the tag.
 */

import { Freshness } from '../../engine/engine.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { LogShipping } from '../../replication/followers/log-shipping.ts'
import { EffectKind, writeBatch } from '../../replication/log/effects.ts'
import type { ReplicationLog } from '../../replication/log/replication-log.ts'
import type { NodeState } from '../../replication/state/node-state.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import type { SiteMember } from '../../topology/sites.ts'
import { cursorOf, isAfter, isOfTagStream, START } from '../../wire/site-changes.ts'
import type {
  Announcement,
  AnnouncementsAnswer,
  AnnouncementsPlace,
  AnnounceRequest,
  TagImportAnswer,
  TagImportRequest,
} from '../../wire/site-requests.ts'
import type { Visit } from '../tags/searches.ts'
import type { Link } from './link.ts'
import type { Links } from './links.ts'
import type { SiteNotes } from './site-notes.ts'
import { EMPTY_NOTE, NO_BYTES, notedEffects, writeEffectHead, writeNote } from './site-notes.ts'

export interface TagStreamParts extends NodeState {
  readonly links: Links
  readonly notes: SiteNotes
  readonly log: ReplicationLog
  readonly shipping: LogShipping
}

/** Stands for all tags, since no real tag is empty. Its invalidation stamp is checked for every arriving value. */
const ANY_TAG = NO_BYTES
/** A dummy tag hash. Stamping it raises the highest invalidation stamp, which is then replicated to the other nodes. */
const DUMMY_TAG_HASHES = [0]
/** A page of announcements ends when it reaches either of these limits. */
const PAGE_RECORDS_MAX = 10_000
const PAGE_BYTES_MAX = 128 * 1024

export class TagStream {
  readonly #parts: TagStreamParts
  readonly #effects = new ByteWriter(256)

  constructor(parts: TagStreamParts) {
    this.#parts = parts
  }

  /** Logs the announcement of an invalidation that was made in this site. */
  announce(replica: Replica, link: Link, { tags, staleMs }: AnnounceRequest): Announcement {
    const { clock } = this.#parts
    const site = link.self.id
    const invalidationStamp = this.#nextInvalidationStamp()
    const timeMs = Math.floor(clock.wallMs())
    this.#effects.clear()
    for (const tag of tags) {
      writeNote(this.#effects, { ...EMPTY_NOTE, site, kind: 'regionTag', timeMs, invalidationStamp, staleMs })
      writeEffectHead(this.#effects, EffectKind.unchanged, link.region.regionId, tag)
    }
    this.#logBatch(replica, tags.length)
    return { site, position: { epoch: replica.lastEpoch, sequence: replica.lastSequence }, invalidationStamp }
  }

  /** Announces the invalidations of another site (step `begin`), or records that they have been carried out. */
  import(replica: Replica, link: Link, origin: SiteMember, request: TagImportRequest): TagImportAnswer {
    const { links, log, clock, brokenRules } = this.#parts
    const { regionId } = link.region
    const { step, from, to } = request
    const site = origin.id
    links.resolvedHorizon(replica, link, true)
    const storedCursor = cursorOf(links.cursors(replica.partition, regionId, true), site)
    const cursor = storedCursor ?? START
    const arrivals = link.arrivals(site)
    const isNew = isAfter(to, cursor)
    const isGap = isNew && (isAfter(from, cursor) || isAfter(request.restart ?? START, cursor))
    const clears = isGap && link.sites.onGap === 'clear' && isRuleEnabled(brokenRules, 'site-gap-clears')
    this.#effects.clear()
    if (step === 'begin' && isNew && (clears || request.changes > 0)) {
      const invalidationStamp = this.#nextInvalidationStamp()
      const newTags = request.tags.filter(({ position }) => isAfter(position, cursor))
      const tags = clears || newTags.length === 0 ? [{ tag: ANY_TAG, position: to }] : newTags
      for (const { tag, position } of tags) {
        writeNote(this.#effects, { ...EMPTY_NOTE, site, kind: 'regionTag', position, invalidationStamp })
        writeEffectHead(this.#effects, EffectKind.unchanged, regionId, tag)
      }
      this.#logBatch(replica, tags.length)
      return { cursor, announcement: { site, position: to, invalidationStamp }, clears }
    }
    if (isNew || storedCursor === undefined) {
      this.#parts.notes.moveCursor(
        this.#effects,
        replica.partition,
        link,
        true,
        { ...to, site },
        log.timeMs(replica),
      )
      this.#logBatch(replica, 1)
      arrivals.imported += request.changes
      if (isGap && storedCursor !== undefined) arrivals.gaps++
    }
    arrivals.recordArrival(link.tagStream, request.asOfMs, isAfter(cursor, to), clock.monotonicMs())
    return { cursor, announcement: undefined, clears: false }
  }

  /**
   * Returns a page of the announcements in the recent log. Any that are logged later get higher invalidation stamps.
   */
  announcements(replica: Replica, link: Link, startPlace: AnnouncementsPlace): AnnouncementsAnswer {
    const { links, log, engine } = this.#parts
    const { backlog } = log
    // The reader must start over if the primary changes, since record numbers are local to a node, or if the list of
    // sites changes. The epoch and the list's version only rise, so their sum changes whenever either does.
    const generation = replica.partitionEpoch + link.sites.version
    let lastRecord = startPlace.generation === generation ? startPlace.record - 1 : -1
    const canResume =
      lastRecord >= Math.max(replica.firstRecord, backlog.first) &&
      lastRecord < backlog.end &&
      backlog.partition(lastRecord) === replica.partition
    let record = canResume ? backlog.next(lastRecord) : replica.firstRecord
    const announced = []
    for (
      let recordsLeft = PAGE_RECORDS_MAX, bytes = 0;
      record >= backlog.first && recordsLeft > 0 && bytes < PAGE_BYTES_MAX;
      recordsLeft--
    ) {
      const effectsWithNotes =
        backlog.firstByte(record) === EffectKind.batch ? notedEffects(backlog, record) : []
      for (const { note, effect, bytes: view } of effectsWithNotes) {
        const isOfRegion = isOfTagStream(note.kind) && effect.regionId === link.region.regionId
        if (!isOfRegion || link.sender(note.site) === undefined) continue
        announced.push({ announcement: note, tag: view.subarray(effect.keyStart, effect.keyEnd) })
        bytes += 24 + effect.keyEnd - effect.keyStart
      }
      lastRecord = record
      record = backlog.next(record)
    }
    return {
      place: { generation, record: lastRecord + 1 },
      lost: links
        .resolvedHorizon(replica, link, true)
        .lost.filter(({ site }) => link.sender(site) !== undefined),
      announced,
      highest: record < backlog.first ? engine.invalidationStamps.highest : undefined,
    }
  }

  /**
   * Returns the work to do in each partition after invalidations from another site were lost. Their tags are unknown,
   * so it clears the region, and stamps ANY_TAG so that older values are refused.
   */
  createClearVisit(link: Link): Visit {
    const { engine, clock, links, log, shipping } = this.#parts
    const { regionId } = link.region
    let hasInvalidationStamp = false
    return (replica) => {
      if (!hasInvalidationStamp)
        engine.invalidationStamps.stampTags([engine.hashTag(regionId, ANY_TAG, 0, 0)], 0, clock.monotonicMs())
      hasInvalidationStamp = true
      links.countEmptying(link, replica.partition, 'tag-gap')
      log.effect.clear()
      writeEffectHead(log.effect, log.clearKind(replica.partition, regionId), regionId, NO_BYTES)
      shipping.append(replica, undefined, log.timeMs(replica), undefined)
      return 'found'
    }
  }

  #nextInvalidationStamp(): number {
    const { engine, clock } = this.#parts
    engine.invalidationStamps.stampTags(DUMMY_TAG_HASHES, 0, clock.monotonicMs())
    return engine.invalidationStamps.highest
  }

  #logBatch(replica: Replica, count: number): void {
    const { log, shipping } = this.#parts
    log.effect.clear()
    writeBatch(log.effect, undefined, NO_BYTES, count, this.#effects)
    shipping.append(replica, undefined, log.timeMs(replica), undefined)
  }
}

/** Whether a tag of an arriving value was invalidated after the value's write stamp. */
export function isOutdated(
  { engine, clock }: NodeState,
  { region }: Link,
  key: Uint8Array,
  tags: readonly Uint8Array[],
  stamp: number,
): boolean {
  if (stamp >= engine.invalidationStamps.highest) return false
  const nowMs = clock.monotonicMs()
  return [ANY_TAG, ...tags].some((tag) => {
    const hash = engine.hashTag(region.regionId, tag, 0, tag.length)
    return engine.invalidationStamps.freshness(hash, stamp, key, 0, key.length, nowMs) !== Freshness.fresh
  })
}
