/**
 * Tag invalidations across sites (X11, X12).
 *
 * An invalidation is *announced* by one record in the region's first partition, and then carried out by a search like any
 * other. That holds for those of this site and for those that arrive. The record has a mark, and the search marks the tags
 * above it.
 *
 * An arriving value says which announcements it had seen. Its *stamp* is the mark of the first one that it had not, so the
 * table of marks refuses it, and hides it from reads that name tags, exactly as it does with a load that began back then.
 */

import { Freshness } from '../../../engine/engine.ts'
import { ByteWriter } from '../../../kernel/bytes.ts'
import { keeps } from '../../../kernel/rule-switch.ts'
import type { SiteMember } from '../../../topology/sites.ts'
import {
  type Cursor,
  covers,
  cursorOf,
  hasSeen,
  isAfter,
  isOfTagStream,
  type Position,
  START,
} from '../../../wire/site-changes.ts'
import type {
  Announcement,
  AnnounceRequest,
  TagImportAnswer,
  TagImportRequest,
} from '../../../wire/site-requests.ts'
import type { LogShipping } from '../../followers/log-shipping.ts'
import { EffectKind, writeBatch } from '../../log/effects.ts'
import type { ReplicationLog } from '../../log/replication-log.ts'
import { EMPTY_NOTE, NO_BYTES, notedEffects, writeNamed, writeNote } from '../../log/site-notes.ts'
import type { NodeState } from '../../state/node-state.ts'
import { NO_RECORD } from '../../state/replicas/backlog.ts'
import type { Replica } from '../../state/replicas/replica.ts'
import type { Link } from '../../state/sites/link.ts'
import type { Visit } from '../searches.ts'

export interface TagStreamParts extends NodeState {
  readonly log: ReplicationLog
  readonly shipping: LogShipping
}

/** No tag is empty. The mark of this one concerns every arriving value. */
const ANY_TAG = NO_BYTES
/** A row in the table of marks that nothing reads. It takes the mark of an announcement to the other nodes. */
const ANNOUNCED = [0]
/** Places from which the backlog is searched for announcements. */
const SCANS_MAX = 4

export class TagStream {
  readonly #parts: TagStreamParts
  readonly #effects = new ByteWriter(256)

  constructor(parts: TagStreamParts) {
    this.#parts = parts
  }

  /** Logs an invalidation of this site. */
  announce(replica: Replica, link: Link, { tags, staleMs }: AnnounceRequest): Announcement {
    const { clock } = this.#parts
    const site = link.self.id
    const mark = this.#nextMark()
    const timeMs = Math.floor(clock.wallMs())
    this.#effects.clear()
    for (const tag of tags) {
      writeNote(this.#effects, { ...EMPTY_NOTE, site, kind: 'regionTag', timeMs, mark, staleMs })
      writeNamed(this.#effects, EffectKind.unchanged, link.region.regionId, tag)
    }
    this.#append(replica, tags.length)
    return { site, position: { epoch: replica.lastEpoch, sequence: replica.lastSequence }, mark }
  }

  /** Announces the invalidations of another site, or moves its cursor once they are carried out. */
  import(replica: Replica, link: Link, origin: SiteMember, request: TagImportRequest): TagImportAnswer {
    const { links, log, clock, brokenRules } = this.#parts
    const { regionId } = link.region
    const { step, from, to } = request
    const site = origin.id
    links.knownHorizon(replica, link, true)
    const known = cursorOf(links.cursors(replica.partition, regionId, true), site)
    const cursor = known ?? START
    const arrivals = link.arrivals(site)
    const isNew = isAfter(to, cursor)
    const isGap = isNew && (isAfter(from, cursor) || isAfter(request.restart ?? START, cursor))
    const clears = isGap && link.sites.onGap === 'clear' && keeps(brokenRules, 'site-gap-clears')
    this.#effects.clear()
    if (step === 'begin' && isNew && (clears || request.changes > 0)) {
      const mark = this.#nextMark()
      writeNote(this.#effects, { ...EMPTY_NOTE, site, kind: 'regionTag', position: to, mark })
      writeNamed(this.#effects, EffectKind.unchanged, regionId, ANY_TAG)
      this.#append(replica, 1)
      return { cursor, announcement: { site, position: to, mark }, clears }
    }
    if (isNew || known === undefined) {
      log.notes.moveCursor(this.#effects, replica.partition, link, true, { ...to, site }, log.timeMs(replica))
      this.#append(replica, 1)
      arrivals.imported += request.changes
      if (isGap && known !== undefined) arrivals.gaps++
    }
    arrivals.arrived(link.tagStream, request.asOfMs, isAfter(cursor, to), clock.monotonicMs())
    return { cursor, announcement: undefined, clears: false }
  }

  /** The stamp of values that had seen these announcements. It stays valid, since later ones get higher marks. */
  stamp(replica: Replica, link: Link, seen: readonly Cursor[]): number {
    const { links, log, engine } = this.#parts
    const { backlog } = log
    const { lost, scans } = links.knownHorizon(replica, link, true)
    const isUnseen = (site: number, position: Position): boolean =>
      link.sender(site) !== undefined && !hasSeen(seen, site, position)
    if (lost.some((cursor) => isUnseen(cursor.site, cursor))) return 0
    let record = replica.firstRecord
    for (const scan of scans.values())
      if (scan.record > record && covers(seen, scan.seen)) record = scan.record
    let stamp: number | undefined
    while (record >= backlog.first) {
      stamp = notedEffects(backlog, record).find(
        ({ note, effect }) =>
          effect.regionId === link.region.regionId &&
          isOfTagStream(note.kind) &&
          isUnseen(note.site, note.position),
      )?.note.mark
      if (stamp !== undefined || backlog.next(record) === NO_RECORD) break
      record = backlog.next(record)
    }
    scans.set(record, { seen, record })
    for (const oldest of scans.keys())
      if (scans.size > SCANS_MAX * link.sites.members.length) scans.delete(oldest)
    return stamp ?? engine.marks.highest
  }

  /** For a search that stands for invalidations which are lost: it clears the region, and refuses older values. */
  clearing({ region: { regionId } }: Link): Visit {
    const { engine, clock, log, shipping } = this.#parts
    let isMarked = false
    return (replica) => {
      if (!isMarked) engine.marks.mark([engine.hashTag(regionId, ANY_TAG, 0, 0)], 0, clock.monotonicMs())
      isMarked = true
      log.effect.clear()
      writeNamed(log.effect, EffectKind.clear, regionId, NO_BYTES)
      shipping.append(replica, undefined, log.timeMs(replica), undefined)
      return 'found'
    }
  }

  #nextMark(): number {
    const { engine, clock } = this.#parts
    engine.marks.mark(ANNOUNCED, 0, clock.monotonicMs())
    return engine.marks.highest
  }

  #append(replica: Replica, count: number): void {
    const { log, shipping } = this.#parts
    log.effect.clear()
    writeBatch(log.effect, undefined, NO_BYTES, count, this.#effects)
    shipping.append(replica, undefined, log.timeMs(replica), undefined)
  }
}

/** Whether an invalidation that an arriving value had not seen concerns it. */
export function isOutdated(
  { engine, clock }: NodeState,
  { region }: Link,
  key: Uint8Array,
  tags: readonly Uint8Array[],
  stamp: number,
): boolean {
  if (stamp >= engine.marks.highest) return false
  const nowMs = clock.monotonicMs()
  return [ANY_TAG, ...tags].some((tag) => {
    const hash = engine.hashTag(region.regionId, tag, 0, tag.length)
    return engine.marks.freshness(hash, stamp, key, 0, key.length, nowMs) !== Freshness.fresh
  })
}
