/**
 * Writes and reads notes, the log's metadata for replication between sites (docs/internals/features/sites.md).
 *
 * A note precedes each effect (logged result of a write) that is sent to other sites or was received from one (X1, X3).
 * It names the site that made the change, and holds its cursors: the positions up to which that site had received the
 * changes of the others. Effects without a note, such as evictions, stay in their site. The applier ignores notes.
 */

import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { type BrokenRules, isRuleEnabled } from '../../kernel/rule-switch.ts'
import {
  Effect,
  EffectKind,
  readEffect,
  writeEffectStart,
  writeKey,
  writeSetStart,
} from '../../replication/log/effects.ts'
import type { ReplicationLog } from '../../replication/log/replication-log.ts'
import type { Effects, LogExport } from '../../replication/state/feature-ports.ts'
import type { NodeState } from '../../replication/state/node-state.ts'
import { cursorRegionOf } from '../../replication/state/regions/hidden-regions.ts'
import type { Backlog } from '../../replication/state/replicas/backlog.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import { isJoining } from '../../topology/sites.ts'
import type { PartitionRecord } from '../../topology/topology.ts'
import {
  CHANGE_KIND,
  type ChangeKind,
  CURSORS,
  type Cursor,
  hasValue,
  isOfTagStream,
  POSITION,
  type Position,
  START,
  withAdvancedCursor,
  withRecipients,
} from '../../wire/site-changes.ts'
import type { Link } from './link.ts'
import { cursorKey, type Links } from './links.ts'

export interface Note {
  /** The id of the site that made the change. */
  readonly site: number
  readonly kind: ChangeKind
  /**
   * The position of the change in the log of that site. Local changes are encoded with START, which the decoder
   * replaces with the position of the record that holds the note.
   */
  readonly position: Position
  /** When the change was made, by the wall clock of that site. */
  readonly timeMs: number
  /** How far that site had received the changes of each other site when it made this change. */
  readonly seen: readonly Cursor[]
  /** For a value written in this site, the tag invalidations that were known when it was written or began to load. */
  readonly tagsSeen: readonly Cursor[]
  /** For a tag invalidation that is logged before it runs, a lower bound of the Lamport timestamps of its tags. */
  readonly invalidationStamp: number
  /** For a tag invalidation that is logged before it runs, how long its entries may remain readable as stale. */
  readonly staleMs: number
}

/** An effect of a record, with offsets into `bytes`, which is valid until the next record is appended. */
export interface NotedEffect {
  readonly note: Note
  readonly effect: Effect
  readonly bytes: Uint8Array
}

export const NO_BYTES: Uint8Array = new Uint8Array(0)
const EMPTY_LIST: readonly never[] = []
export const EMPTY_NOTE: Omit<Note, 'site' | 'kind'> = {
  position: START,
  timeMs: 0,
  seen: EMPTY_LIST,
  tagsSeen: EMPTY_LIST,
  invalidationStamp: 0,
  staleMs: 0,
}
const CURSOR_FIELDS = {
  codec: 0,
  expiresAtMs: 0,
  graceMs: 0,
  tagCount: 0,
  tags: undefined,
  tagsStart: 0,
  tagsEnd: 0,
} as const

export interface SiteNotesParts extends NodeState {
  readonly links: Links
  readonly log: ReplicationLog
  readonly savedLogs: Pick<LogExport, 'resume'>
}

export class SiteNotes implements LogExport {
  readonly #parts: SiteNotesParts
  readonly #scratch = new ByteWriter(128)

  constructor(parts: SiteNotesParts) {
    this.#parts = parts
  }

  get isActive(): boolean {
    return !this.#parts.links.isEmpty
  }

  resume(replica: Replica, savedLog: Uint8Array, partitionEpoch: number): void {
    this.#parts.savedLogs.resume(replica, savedLog, partitionEpoch)
  }

  mustStayPrimary(replica: Replica): boolean {
    return this.#parts.links.mustStayPrimary(replica)
  }

  /** Whether this site sends the changes of the region to other sites. */
  sends(regionId: number): boolean {
    const { links } = this.#parts
    return !links.isEmpty && links.get(regionId)?.sends === true
  }

  /**
   * Writes the note for a change made in this site, unless the change is not sent to other sites.
   * @param tagsSeen for a loaded value, the tag invalidations that were known when the load began
   * @param sites for a copied entry, the ids of the sites that are to store it. An empty list means all sites
   */
  writeLocalNote(
    w: ByteWriter,
    partition: number,
    regionId: number,
    kind: ChangeKind,
    tagsSeen?: readonly Cursor[],
    sites: readonly number[] = EMPTY_LIST,
  ): void {
    const { links, clock, brokenRules } = this.#parts
    const link = links.isEmpty ? undefined : links.get(regionId)
    if (link === undefined || !link.sends || isLocalOnly(link, kind, brokenRules)) return
    writeNote(w, {
      site: link.self.id,
      kind,
      position: START,
      timeMs: Math.floor(clock.wallMs()),
      seen: withRecipients(links.cursors(partition, regionId, false), sites),
      tagsSeen: hasValue(kind) ? (tagsSeen ?? link.tagsSeen) : EMPTY_LIST,
      invalidationStamp: 0,
      staleMs: 0,
    })
  }

  /** Writes the effect that advances the cursor of one site. It also drops the cursors of sites that were removed. */
  moveCursor(
    w: ByteWriter,
    partition: number,
    link: Link,
    isOfTags: boolean,
    cursor: Cursor,
    nowMs: number,
  ): void {
    const { regionId } = link.region
    const cursors = this.#parts.links.cursors(partition, regionId, isOfTags)
    const cursorsOfCurrentSites = cursors.filter(({ site }) => link.sender(site) !== undefined)
    const value = this.#scratch
    value.clear()
    CURSORS.write(value, withAdvancedCursor(cursorsOfCurrentSites, cursor.site, cursor))
    const fields = { ...CURSOR_FIELDS, createdAtMs: nowMs }
    writeSetStart(
      w,
      undefined,
      Number.NaN,
      cursorRegionOf(regionId),
      cursorKey(isOfTags),
      0,
      1,
      fields,
      false,
    )
    w.varint(value.length)
    w.raw(value.bytes, 0, value.length)
  }

  /**
   * Returns the effects for the first record of a partition that starts over after losing its log. They clear the
   * linked regions if `onGap` says so, because the partition may hold entries that other sites have removed since (X9).
   */
  firstEffects(replica: Replica, { recoveredAt }: PartitionRecord): Effects | undefined {
    const { links, log, brokenRules } = this.#parts
    const { partition, lastEpoch } = replica
    if (lastEpoch >= recoveredAt || links.logOf(replica).resumed?.partitionEpoch === recoveredAt)
      return undefined
    const effects = new ByteWriter(64)
    const clearedRegionIds: number[] = []
    let count = 0
    for (const link of isRuleEnabled(brokenRules, 'site-loss-clears') ? links.ofPartition(partition) : []) {
      const { regionId } = link.region
      const stream = partition - link.group.firstPartition
      if (link.sites.onGap === 'clear') {
        links.countEmptying(link, partition, 'restart')
        clearedRegionIds.push(regionId)
      }
      this.writeLocalNote(effects, partition, regionId, 'restart')
      const kind = link.sites.onGap === 'clear' ? log.clearKind(partition, regionId) : EffectKind.unchanged
      writeEffectHead(effects, kind, regionId, NO_BYTES)
      count++
      if (stream > 0 || !link.sends) continue
      this.writeLocalNote(effects, partition, regionId, 'regionRestart')
      writeEffectHead(effects, EffectKind.unchanged, regionId, NO_BYTES)
      count++
    }
    return { count, effects, clearedRegionIds }
  }

  /** Remembers that the changes in this record are leaving the backlog, so they can no longer be sent or compared. */
  onRecordDropped(replica: Replica, record: number): void {
    const { links, log } = this.#parts
    for (const { note, effect } of notedEffects(log.backlog, record))
      links.horizon(replica, effect.regionId, isOfTagStream(note.kind)).lose(note.site, note.position)
  }
}

export function writeNote(w: ByteWriter, note: Note): void {
  w.uint8(EffectKind.note)
  // Two bytes are reserved for the length of the note, which is filled in below as a padded varint.
  const lengthOffset = w.length
  w.uint16(0)
  w.varint(note.site)
  CHANGE_KIND.write(w, note.kind)
  POSITION.write(w, note.position)
  w.varint(note.timeMs)
  CURSORS.write(w, note.seen)
  CURSORS.write(w, note.tagsSeen)
  w.varint(note.invalidationStamp)
  w.varint(note.staleMs)
  const bytes = w.length - lengthOffset - 2
  w.bytes[lengthOffset] = (bytes & 0x7f) | 0x80
  w.bytes[lengthOffset + 1] = bytes >>> 7
}

/** Writes the kind, region and name (key, prefix or tag) of an effect. The caller appends any further fields. */
export function writeEffectHead(w: ByteWriter, kind: number, regionId: number, name: Uint8Array): void {
  writeEffectStart(w, kind, undefined, Number.NaN)
  writeKey(w, regionId, name, 0, name.length)
}

/** Chooses an effect by the beginning of its note, before the rest is decoded. */
export type NoteFilter = (site: number, kind: ChangeKind, effect: Effect, bytes: Uint8Array) => boolean

/** The effects of a record that have a note. */
export function notedEffects(
  backlog: Backlog,
  record: number,
  isWanted?: NoteFilter,
): readonly NotedEffect[] {
  const firstKind = backlog.firstByte(record)
  if (firstKind !== EffectKind.note && firstKind !== EffectKind.batch) return EMPTY_LIST
  const bytes = backlog.view(record)
  const r = new ByteReader(bytes)
  const effectsWithNotes: NotedEffect[] = []
  let effect = new Effect()
  if (firstKind === EffectKind.batch) readEffect(r, effect)
  for (let effectsLeft = firstKind === EffectKind.batch ? effect.count : 1; effectsLeft > 0; effectsLeft--) {
    readEffect(r, effect)
    if (effect.noteEnd === 0) continue
    const nextEffectOffset = r.at
    r.reset(bytes, effect.noteStart, effect.noteEnd)
    const site = r.varint()
    const kind = CHANGE_KIND.read(r)
    if (isWanted === undefined || isWanted(site, kind, effect, bytes)) {
      effectsWithNotes.push({ note: readNote(r, site, kind, backlog, record), effect, bytes })
      if (effectsLeft > 1) effect = new Effect()
    }
    r.reset(bytes, nextEffectOffset)
  }
  return effectsWithNotes
}

export function positionOf(backlog: Backlog, record: number): Position {
  return { epoch: backlog.epoch(record), sequence: backlog.sequence(record) }
}

function readNote(r: ByteReader, site: number, kind: ChangeKind, backlog: Backlog, record: number): Note {
  const position = POSITION.read(r)
  return {
    site,
    kind,
    position: position.epoch === 0 ? positionOf(backlog, record) : position,
    timeMs: r.varint(),
    seen: CURSORS.read(r),
    tagsSeen: CURSORS.read(r),
    invalidationStamp: r.varint(),
    staleMs: r.varint(),
  }
}

function isLocalOnly({ sites }: Link, kind: ChangeKind, brokenRules: BrokenRules | undefined): boolean {
  if (kind === 'clear') return isJoining(sites)
  // This mode sends sets as deletes. A load is not sent, since it would remove what other sites have loaded (X2).
  return sites.mode === 'invalidate' && kind === 'load' && isRuleEnabled(brokenRules, 'site-loads-stay')
}
