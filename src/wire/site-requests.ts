/**
 * The operations of a synchronizer (docs/internals/wire-format.md, "Sites"). All have the same frame:
 *
 * ```
 * body   := region:varint partitionEpoch:varint partition:varint request:blob
 * result := answer:blob
 * ```
 * IMPORT is answered as a search is (searches.ts).
 */

import { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import {
  atEnd,
  blob,
  checked,
  choice,
  flag,
  type Layout,
  list,
  optional,
  rest,
  struct,
  text,
  uint8,
  varint,
} from './layouts.ts'
import { TAG_BYTES_MAX } from './operations.ts'
import type { AskedPartition } from './searches.ts'
import {
  CURSORS,
  type Cursor,
  ORIGIN,
  type Origin,
  POSITION,
  type Position,
  SECTION,
  type Section,
  SITE_CHANGE,
  type SiteChange,
} from './site-changes.ts'
import type { SiteLinkStatus } from './site-status.ts'

/** From this version of the protocol on, FEED has `receivers` and COPY has `sites`. */
export const RECEIVERS_VERSION = 8

export function encode<T>(layout: Layout<T>, value: T): Uint8Array {
  const w = new ByteWriter(256)
  layout.write(w, value)
  return w.toBytes()
}

/** @throws CacheError PROTOCOL_ERROR */
export function decode<T>(layout: Layout<T>, bytes: Uint8Array): T {
  const r = new ByteReader(bytes)
  return atEnd(r, layout.read(r))
}

/** How far a sender has read a stream. */
export interface FeedPlace {
  readonly stream: number
  readonly read: Position
  /** For the node that wrote it, to find its place. */
  readonly record: number
  /** Under which it was last read. */
  readonly partitionEpoch: number
}

export interface FeedRequest {
  /** The id of the sender's site. */
  readonly site: number
  readonly waitMs: number
  /** How far the streams of tags have come in this site. */
  readonly tagsSeen: readonly Cursor[]
  /** `delivered`: all other sites have the changes up to there. */
  readonly places: readonly { readonly place: FeedPlace; readonly delivered: Position }[]
  readonly receivers: readonly FeedReceiver[]
}

/** How another site takes the changes of this one. */
export interface FeedReceiver {
  /** Its id. */
  readonly site: number
  /** The age of the oldest section that it has not got. */
  readonly waitedMs: number
  /** The streams in which it has got further than `delivered`. */
  readonly ahead: readonly { readonly stream: number; readonly delivered: Position }[]
}

export interface FeedPart {
  readonly place: FeedPlace
  /** `behind`: more is to be read. `elsewhere`: another node is primary. */
  readonly state: 'current' | 'behind' | 'elsewhere'
  /** Set if the changes up to there were not read: they are delivered, or lost. */
  readonly from: Position | undefined
  /** Set if the cursors of the other sites have to move there. */
  readonly to: Position | undefined
  /** A copy whose value is too large for a frame has no bytes, and `large` names the version of that value. */
  readonly changes: readonly { readonly change: SiteChange; readonly large: Position | undefined }[]
}

export interface RivalValue {
  readonly site: string
  readonly timeMs: number
  readonly codec: number
  readonly bytes: Uint8Array
}

export interface SiteConflict {
  readonly key: Uint8Array
  /** Of the entry that the import has left. */
  readonly version: Position
  readonly winner: RivalValue
  readonly loser: RivalValue
}

export interface FeedAnswer {
  readonly wallMs: number
  /** Streams without a part have nothing new. */
  readonly parts: readonly FeedPart[]
  /** The cursors of the other sites' streams of tags, if this node has them. */
  readonly tagsSeen: readonly Cursor[]
  readonly conflicts: readonly SiteConflict[]
}

/** Of a value: no invalidation that it had not seen has an invalidation stamp up to these. */
export interface Stamps {
  /** For the tags that it carries. */
  readonly ofOwn: number
  /** For all other tags. It is stored with this one. */
  readonly ofOthers: number
}

export const NO_STAMPS: Stamps = { ofOwn: 0, ofOthers: 0 }

export interface ImportedSection {
  readonly section: Section
  /** Whether no earlier section of its stream is under way, so that a missing range is a gap. */
  readonly isFirst: boolean
  /** For each change. */
  readonly stamps: readonly Stamps[]
}

export interface ImportRequest {
  readonly origin: Origin
  /** Ascending. Empty in IMPORT_UPLOADED. */
  readonly partitions: readonly AskedPartition[]
  readonly sections: readonly ImportedSection[]
}

/** `begin` precedes the invalidation of the tags in a range of the stream of tags, and `finish` follows it. */
export interface TagImportRequest {
  readonly origin: Origin
  readonly step: 'begin' | 'finish'
  readonly from: Position
  readonly to: Position
  readonly asOfMs: number
  readonly changes: number
  /** The last `regionRestart` among the changes. */
  readonly restart: Position | undefined
  /** Of the changes, with `begin`. None if they are too many. */
  readonly tags: readonly { readonly tag: Uint8Array; readonly position: Position }[]
}

/** An invalidation that the stream of tags has recorded. The invalidation stamps of its tags must exceed `invalidationStamp`. */
export interface Announcement {
  readonly site: number
  readonly position: Position
  readonly invalidationStamp: number
}

export interface TagImportAnswer {
  /** The changes up to there are known already. */
  readonly cursor: Position
  /** Undefined: nothing is left to do. */
  readonly announcement: Announcement | undefined
  /** Whether the whole region has to be cleared. */
  readonly clears: boolean
}

/** How far the announcements have been read. The record counts within its generation only. */
export interface AnnouncementsPlace {
  readonly generation: number
  readonly record: number
}

export interface AnnouncementsAnswer {
  readonly place: AnnouncementsPlace
  /** For each site, the last announcement that may have left the backlog. */
  readonly lost: readonly Cursor[]
  /** An empty tag stands for any. */
  readonly announced: readonly { readonly announcement: Announcement; readonly tag: Uint8Array }[]
  /** The highest invalidation stamp. Undefined: more is to be read. */
  readonly highest: number | undefined
}

export interface AnnounceRequest {
  readonly staleMs: number
  readonly tags: readonly Uint8Array[]
}

export interface CopyRequest {
  readonly key: Uint8Array
  readonly mayBeLarge: boolean
  /** The ids of the sites that it is for. None: all. */
  readonly sites: readonly number[]
}

export interface CopyAnswer {
  readonly outcome: 'sent' | 'absent' | 'large'
  readonly bytes: number
}

const PLACE = struct<FeedPlace>({ stream: varint, read: POSITION, record: varint, partitionEpoch: varint })
const STAMPS = struct<Stamps>({ ofOwn: varint, ofOthers: varint })
const TAG = checked(
  blob,
  (tag) => tag.length <= TAG_BYTES_MAX,
  (tag) => `a tag of ${tag.length} bytes`,
)
const RIVAL = struct<RivalValue>({ site: text(64), timeMs: varint, codec: uint8, bytes: blob })

export const FEED_REQUEST: Layout<FeedRequest> = struct<FeedRequest>({
  site: varint,
  waitMs: varint,
  tagsSeen: CURSORS,
  places: list(struct<FeedRequest['places'][number]>({ place: PLACE, delivered: POSITION }), 'places'),
  receivers: rest(
    struct<FeedReceiver>({
      site: varint,
      waitedMs: varint,
      ahead: list(struct<FeedReceiver['ahead'][number]>({ stream: varint, delivered: POSITION }), 'streams'),
    }),
  ),
})

export const FEED_ANSWER: Layout<FeedAnswer> = struct<FeedAnswer>({
  wallMs: varint,
  parts: list(
    struct<FeedPart>({
      place: PLACE,
      state: choice(['current', 'behind', 'elsewhere'], 'state of a stream'),
      from: optional(POSITION),
      to: optional(POSITION),
      changes: list(
        struct<FeedPart['changes'][number]>({ change: SITE_CHANGE, large: optional(POSITION) }),
        'changes',
      ),
    }),
    'streams',
  ),
  tagsSeen: CURSORS,
  conflicts: list(
    struct<SiteConflict>({ key: blob, version: POSITION, winner: RIVAL, loser: RIVAL }),
    'conflicts',
  ),
})

export const IMPORT_REQUEST: Layout<ImportRequest> = struct<ImportRequest>({
  origin: ORIGIN,
  partitions: list(struct<AskedPartition>({ partition: varint, partitionEpoch: varint }), 'partitions'),
  sections: list(
    struct<ImportedSection>({ section: SECTION, isFirst: flag, stamps: list(STAMPS, 'stamps') }),
    'sections',
  ),
})

export const TAG_IMPORT_REQUEST: Layout<TagImportRequest> = struct<TagImportRequest>({
  origin: ORIGIN,
  step: choice(['begin', 'finish'], 'step'),
  from: POSITION,
  to: POSITION,
  asOfMs: varint,
  changes: varint,
  restart: optional(POSITION),
  tags: list(struct<TagImportRequest['tags'][number]>({ tag: TAG, position: POSITION }), 'tags', 2048),
})

export const ANNOUNCEMENT: Layout<Announcement> = struct<Announcement>({
  site: varint,
  position: POSITION,
  invalidationStamp: varint,
})

export const TAG_IMPORT_ANSWER: Layout<TagImportAnswer> = struct<TagImportAnswer>({
  cursor: POSITION,
  announcement: optional(ANNOUNCEMENT),
  clears: flag,
})

export const ANNOUNCEMENTS_PLACE: Layout<AnnouncementsPlace> = struct<AnnouncementsPlace>({
  generation: varint,
  record: varint,
})

export const ANNOUNCEMENTS_ANSWER: Layout<AnnouncementsAnswer> = struct<AnnouncementsAnswer>({
  place: ANNOUNCEMENTS_PLACE,
  lost: CURSORS,
  announced: list(
    struct<AnnouncementsAnswer['announced'][number]>({ announcement: ANNOUNCEMENT, tag: TAG }),
    'announcements',
  ),
  highest: optional(varint),
})

export const ANNOUNCE_REQUEST: Layout<AnnounceRequest> = struct<AnnounceRequest>({
  staleMs: varint,
  tags: list(blob, 'tags', 1024),
})

export const COPY_REQUEST: Layout<CopyRequest> = struct<CopyRequest>({
  key: blob,
  mayBeLarge: flag,
  sites: rest(varint),
})

export const COPY_ANSWER: Layout<CopyAnswer> = struct<CopyAnswer>({
  outcome: choice(['sent', 'absent', 'large'], 'outcome of a copy'),
  bytes: varint,
})

export const SITE_STATUS: Layout<readonly SiteLinkStatus[]> = list(
  struct<SiteLinkStatus>({
    region: text(256),
    site: text(64),
    lagMs: varint,
    silentMs: optional(varint),
    imported: varint,
    gaps: varint,
    conflicts: varint,
    dropped: varint,
  }),
  'sites',
)

/** The payload of a result. */
export function answerOf<T>(layout: Layout<T>, value: NoInfer<T>): Uint8Array {
  return encode(blob, encode(layout, value))
}

/** Reads what `answerOf` has written. The value does not refer to the frame. */
export function readAnswer<T>(layout: Layout<T>): (r: ByteReader) => T {
  return (r) => decode(layout, new Uint8Array(r.blob()))
}
