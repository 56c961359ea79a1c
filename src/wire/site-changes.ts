/**
 * The format of the changes that one site sends to another (docs/internals/features/sites.md).
 *
 * A *stream* is the sequence of changes that a site makes in one partition of a region. Streams are numbered from 0
 * within the region. An additional stream, whose number equals the partition count, carries the site's tag
 * invalidations. This tag stream is stored in the log of the region's first partition.
 */

import { ByteReader } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import { xxh32 } from '../kernel/hash.ts'
import { KEY_BYTES_MAX } from '../kernel/key.ts'
import {
  blob,
  checked,
  choice,
  flag,
  type Layout,
  list,
  optional,
  struct,
  text,
  uint8,
  varint,
} from './layouts.ts'
import { TAG_BYTES_MAX, TAGS_MAX } from './operations.ts'

/**
 * The position of a record in a log. Epochs are compared first, because sequences restart after a partition has lost
 * its data.
 */
export interface Position {
  readonly epoch: number
  readonly sequence: number
}

/** The position up to which the changes of another site have been received. */
export interface Cursor extends Position {
  /** The id of the site (`SiteMember.id`). */
  readonly site: number
}

export const START: Position = { epoch: 0, sequence: 0 }

export function isAfter(a: Position, b: Position): boolean {
  return a.epoch === b.epoch ? a.sequence > b.sequence : a.epoch > b.epoch
}

export function later(a: Position, b: Position): Position {
  return isAfter(b, a) ? b : a
}

export function cursorOf(cursors: readonly Cursor[], site: number): Cursor | undefined {
  return cursors.find((cursor) => cursor.site === site)
}

export function hasSeen(cursors: readonly Cursor[], site: number, position: Position): boolean {
  return !isAfter(position, cursorOf(cursors, site) ?? START)
}

export function covers(cursors: readonly Cursor[], others: readonly Cursor[]): boolean {
  return others.every((other) => hasSeen(cursors, other.site, other))
}

/** Returns the cursors with the cursor of `site` advanced to `position`. A cursor never moves backwards. */
export function withAdvancedCursor(
  cursors: readonly Cursor[],
  site: number,
  position: Position,
): readonly Cursor[] {
  const own = cursorOf(cursors, site)
  if (own !== undefined && !isAfter(position, own)) return cursors
  const { epoch, sequence } = position
  return [...cursors.filter((other) => other !== own), { site, epoch, sequence }].sort(
    (a, b) => a.site - b.site,
  )
}

/**
 * An entry can be resent to selected sites only. Each recipient is then encoded as a dummy `Cursor`, whose `site` is
 * the recipient's id plus this offset.
 */
const ADDRESSEE = 2 ** 32

/**
 * Addresses a resent entry to the given sites only, by appending a dummy cursor for each site (X16). Comparisons of
 * cursors ignore the dummies, because their position is START.
 */
export function withRecipients(seen: readonly Cursor[], sites: readonly number[]): readonly Cursor[] {
  return sites.length === 0 ? seen : [...seen, ...sites.map((site) => ({ ...START, site: ADDRESSEE + site }))]
}

export function isAddressedTo({ seen }: SiteChange, site: number): boolean {
  return seen.every((one) => one.site < ADDRESSEE) || cursorOf(seen, ADDRESSEE + site) !== undefined
}

/** The kinds of change. Logs and messages store a kind by its index in this list, so the order must not change. */
const KINDS = [
  'set',
  /** A value that a loader has stored. */
  'load',
  /** An existing entry that is resent to other sites, for example to warm them. */
  'copy',
  'delete',
  /** A delete that replaces a set, because the set's value could not be sent. */
  'dropped',
  /** A delete that keeps the entry for its grace period. */
  'stale',
  'expiry',
  /** A removal of all keys that begin with the change's `name`. */
  'clear',
  /** The partition has restarted its log after losing data, so changes may be missing. */
  'restart',
  /** A tag was invalidated in this partition. */
  'tag',
  /** A tag was invalidated in all partitions. This kind occurs only in the stream of tag invalidations. */
  'regionTag',
  /** Tag invalidations may be missing, because the partition that logs them has lost data. */
  'regionRestart',
] as const
export type ChangeKind = (typeof KINDS)[number]

export function isOfTagStream(kind: ChangeKind): boolean {
  return kind === 'regionTag' || kind === 'regionRestart'
}

export function hasValue(kind: ChangeKind): boolean {
  return kind === 'set' || kind === 'load' || kind === 'copy'
}

export interface ChangedValue {
  readonly codec: number
  readonly tagCount: number
  readonly tags: Uint8Array
  /**
   * Whether the sending site may have invalidated tags since the value was written. If so, the receiving site treats
   * the value as older than all its invalidations when a read passes extra tags to check.
   */
  readonly isOld: boolean
  /**
   * Records which tag invalidations the writing site knew of, as one log position per site, including the writing site
   * itself.
   */
  readonly tagsSeen: readonly Cursor[]
  readonly bytes: Uint8Array
}

/**
 * One change that is replicated to other sites. Its times come from the wall clock of the site that made the change.
 */
export interface SiteChange {
  readonly kind: ChangeKind
  /** The log position of the change. All changes of an atomic group have the same position. */
  readonly position: Position
  readonly timeMs: number
  /**
   * Records which changes of the other sites the partition had received before this change, as one log position per
   * site.
   */
  readonly seen: readonly Cursor[]
  /** The key, key prefix or tag that the change affects, depending on `kind`. */
  readonly name: Uint8Array
  /**
   * The entry's expiry time, or 0 for no expiry. In a change created by `unnamedRemoval`, this field holds the hash of
   * the key instead.
   */
  readonly expiresAtMs: number
  /**
   * The grace period of a value. In a tag invalidation, this is the longest time for which the tagged entries stay
   * available as stale. In a change of the expiry, it is the entry's time to live, or 0 if the sender records none.
   */
  readonly graceMs: number
  readonly value: ChangedValue | undefined
}

/**
 * A batch of consecutive changes from one stream, after the position `from` and up to `to`. A batch without changes
 * serves as a heartbeat.
 */
export interface Section {
  readonly stream: number
  readonly from: Position
  readonly to: Position
  /** The wall-clock time at which the stream had no changes beyond this batch. */
  readonly asOfMs: number
  readonly changes: readonly SiteChange[]
}

/** Identifies the sending site, and gives the region id and partition count that map its keys to partitions. */
export interface Origin {
  readonly site: number
  readonly clusterId: string
  readonly regionId: number
  readonly partitionCount: number
}

/**
 * A message on the bus between sites. It carries batches of changes (`Section`). A large message is split into several
 * parts.
 */
export interface SiteMessage {
  readonly format: number
  readonly region: string
  readonly origin: Origin
  /** The highest site id that the sender knew. */
  readonly newestSite: number
  /** An id that all parts of a split message share. */
  readonly id: number
  readonly part: number
  readonly parts: number
  readonly bytes: Uint8Array
}

export const MESSAGE_FORMAT = 1
/** The maximum length of a list of cursors. */
const CURSORS_MAX = 16

export const CHANGE_KIND: Layout<ChangeKind> = choice(KINDS, 'kind of change')

// The layout of a position. It is written by hand for speed, because each change contains several positions.
export const POSITION: Layout<Position> = {
  write(w, { epoch, sequence }) {
    w.varint(epoch)
    w.varint(sequence)
  },
  read: (r) => ({ epoch: r.varint(), sequence: r.varint() }),
}

export const CURSORS: Layout<readonly Cursor[]> = list<Cursor>(
  {
    write(w, cursor) {
      w.varint(cursor.site)
      POSITION.write(w, cursor)
    },
    read: (r) => ({ site: r.varint(), epoch: r.varint(), sequence: r.varint() }),
  },
  'cursors',
  CURSORS_MAX,
)

export const SITE_CHANGE: Layout<SiteChange> = checked(
  struct<SiteChange>({
    kind: CHANGE_KIND,
    position: POSITION,
    timeMs: varint,
    seen: CURSORS,
    name: blob,
    expiresAtMs: varint,
    graceMs: varint,
    value: optional(
      struct<ChangedValue>({
        codec: uint8,
        tagCount: uint8,
        tags: blob,
        isOld: flag,
        tagsSeen: CURSORS,
        bytes: blob,
      }),
    ),
  }),
  ({ kind, name, value }) =>
    hasValue(kind) === (value !== undefined) &&
    name.length <= KEY_BYTES_MAX &&
    (name.length > 0 || kind === 'clear' || kind === 'restart' || kind === 'regionRestart'),
  ({ kind }) => `a malformed change of the kind ${kind}`,
)

export const SECTION: Layout<Section> = struct<Section>({
  stream: varint,
  from: POSITION,
  to: POSITION,
  asOfMs: varint,
  changes: list(SITE_CHANGE, 'changes'),
})

export const ORIGIN: Layout<Origin> = struct<Origin>({
  site: varint,
  clusterId: text(64),
  regionId: varint,
  partitionCount: varint,
})

export const SITE_MESSAGE: Layout<SiteMessage> = struct<SiteMessage>({
  format: checked(
    uint8,
    (format) => format === MESSAGE_FORMAT,
    (format) => `a message of format ${format}: if a newer release sent it, upgrade this site`,
  ),
  region: text(256),
  origin: ORIGIN,
  newestSite: varint,
  id: varint,
  part: varint,
  parts: varint,
  bytes: blob,
})

/** Creates a change that removes entries. Such a change has no value, no time and no `seen` cursors. */
export function removal(kind: ChangeKind, name: Uint8Array, position: Position, graceMs = 0): SiteChange {
  return { kind, position, timeMs: 0, seen: [], name, expiresAtMs: 0, graceMs, value: undefined }
}

/**
 * Creates a change that removes a key without revealing it, for keys that the synchronizer is not allowed to see (X14).
 * The change is encoded as a clear of the whole partition, plus a hash of the key. A reader that ignores the hash
 * removes too much, but never too little.
 */
export function unnamedRemoval(key: Uint8Array, position: Position): SiteChange {
  return { ...removal('clear', new Uint8Array(0), position), expiresAtMs: digestOf(key) }
}

export function isUnnamed({ kind, expiresAtMs }: SiteChange): boolean {
  return kind === 'clear' && expiresAtMs > 0
}

/** Returns a hash of the key that is greater than 0 and the same in all sites. */
export function digestOf(key: Uint8Array): number {
  return 1 + (xxh32(key, 0, key.length, 0) >>> 0)
}

/** Decodes the tags of a value. @throws CacheError PROTOCOL_ERROR if the tags are malformed */
export function tagsOf({ tagCount, tags }: ChangedValue): Uint8Array[] {
  if (tagCount === 0 && tags.length === 0) return []
  const r = new ByteReader(tags)
  const all = Array.from({ length: tagCount }, () => r.blob())
  if (tagCount > TAGS_MAX || r.remaining > 0 || all.some((tag) => tag.length > TAG_BYTES_MAX))
    throw new CacheError('PROTOCOL_ERROR', 'the tags of a value are malformed')
  return all
}
