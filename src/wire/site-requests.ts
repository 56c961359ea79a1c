/**
 * The requests and answers with which a synchronizer replicates between sites (docs/internals/wire-format.md, "Sites").
 * All these operations use the same envelope:
 *
 * ```
 * body   := region:varint partitionEpoch:varint partition:varint request:blob
 * result := answer:blob
 * ```
 *
 * The answer to IMPORT has the format of a search answer (searches.ts).
 */

import { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import {
  blob,
  checked,
  choice,
  flag,
  type Layout,
  list,
  optional,
  requireEnd,
  rest,
  struct,
  text,
  uint8,
  varint,
} from './layouts.ts'
import { TAG_BYTES_MAX } from './operations.ts'
import type { AskedPartition } from './searches.ts'
import type { SiteLinkStatus } from './services/site-status.ts'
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

export function encode<T>(layout: Layout<T>, value: T): Uint8Array {
  const w = new ByteWriter(256)
  layout.write(w, value)
  return w.toBytes()
}

/** Decodes exactly one value from `bytes`. @throws CacheError PROTOCOL_ERROR */
export function decode<T>(layout: Layout<T>, bytes: Uint8Array): T {
  const r = new ByteReader(bytes)
  return requireEnd(r, layout.read(r))
}

/** The position up to which a sender has read one stream of changes. */
export interface FeedPlace {
  readonly stream: number
  readonly read: Position
  /**
   * The node's internal number for the log record at this position. The sender passes it back, so that the same node
   * can find the record again.
   */
  readonly record: number
  /** The partition epoch in which the stream was last read. */
  readonly partitionEpoch: number
}

export interface FeedRequest {
  /** The id of the sender's site. */
  readonly site: number
  readonly waitMs: number
  /** Records which tag invalidations the local site knows of, as one log position per site. */
  readonly tagsSeen: readonly Cursor[]
  /**
   * The streams to read. `delivered` is the position up to which all other sites have received the stream's changes.
   */
  readonly places: readonly { readonly place: FeedPlace; readonly delivered: Position }[]
  readonly receivers: readonly FeedReceiver[]
}

/** The progress of delivering this site's changes to one other site. */
export interface FeedReceiver {
  /** The id of the receiving site. */
  readonly site: number
  /** The age of the oldest batch of changes that has not reached the receiving site yet. */
  readonly waitedMs: number
  /**
   * The delivered positions of the streams in which this receiver is ahead of the slowest receiver. For all other
   * streams, the position in `FeedRequest.places` applies.
   */
  readonly ahead: readonly { readonly stream: number; readonly delivered: Position }[]
}

export interface FeedPart {
  readonly place: FeedPlace
  /**
   * Whether the stream was read to its end. `behind` means that more changes remain, and `elsewhere` that another node
   * is the primary.
   */
  readonly state: 'current' | 'behind' | 'elsewhere'
  /** If set, the changes up to this position were skipped, because they were already delivered or are lost. */
  readonly from: Position | undefined
  /** If set, the log position that the other sites have reached once they have applied these changes. */
  readonly to: Position | undefined
  /**
   * The changes that were read. If a resent entry's value is too large for a frame, its bytes are omitted and `large`
   * holds the value's version.
   */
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
  /** The version that the entry has after the import. */
  readonly version: Position
  readonly winner: RivalValue
  readonly loser: RivalValue
}

export interface FeedAnswer {
  readonly wallMs: number
  /** The results per stream. Streams without new changes are omitted. */
  readonly parts: readonly FeedPart[]
  /** The positions up to which the other sites' tag invalidations have been imported, if this node knows them. */
  readonly tagsSeen: readonly Cursor[]
  readonly conflicts: readonly SiteConflict[]
}

/**
 * The logical timestamps (stamps) that a value from another site gets on import. Tag invalidations have timestamps from
 * the same sequence. An invalidation that the value's writer did not know of has a higher timestamp, and so invalidates
 * the value.
 */
export interface Stamps {
  /** The imported value is refused if any of its own tags was invalidated after this logical time. */
  readonly ofOwn: number
  /**
   * The logical write time that is stored with the entry. If a read passes extra tags to check, their invalidation
   * times are compared with this time.
   */
  readonly ofOthers: number
}

export const NO_STAMPS: Stamps = { ofOwn: 0, ofOthers: 0 }

export interface ImportedSection {
  readonly section: Section
  /**
   * Whether no earlier batch of the same stream is still in flight. If so, a gap before this batch means that changes
   * are lost, and not merely delayed.
   */
  readonly isFirst: boolean
  /**
   * The logical timestamps of each change in this batch, which show whether the change came before or after a tag
   * invalidation.
   */
  readonly stamps: readonly Stamps[]
}

export interface ImportRequest {
  readonly origin: Origin
  /** The target partitions in ascending order. The list is empty in IMPORT_UPLOADED. */
  readonly partitions: readonly AskedPartition[]
  readonly sections: readonly ImportedSection[]
}

/**
 * A request to import consecutive tag invalidations of another site (IMPORT_TAGS). The importer sends the request
 * twice: with the step `begin` before it invalidates the tags, and with `finish` afterwards.
 */
export interface TagImportRequest {
  readonly origin: Origin
  readonly step: 'begin' | 'finish'
  readonly from: Position
  readonly to: Position
  readonly asOfMs: number
  readonly changes: number
  /**
   * The last position between `from` and `to` at which the other site may have lost invalidations (a `regionRestart`
   * change), or undefined if there is none.
   */
  readonly restart: Position | undefined
  /** The invalidated tags, which are sent with the step `begin`. The list is empty if there are too many tags. */
  readonly tags: readonly { readonly tag: Uint8Array; readonly position: Position }[]
}

/**
 * The log record that announces an upcoming tag invalidation. `invalidationStamp` is the logical time of the
 * announcement. The invalidation itself must get a later time.
 */
export interface Announcement {
  readonly site: number
  readonly position: Position
  readonly invalidationStamp: number
}

export interface TagImportAnswer {
  /** The position up to which the cluster has already imported the site's tag invalidations. */
  readonly cursor: Position
  /**
   * The log record that announces the invalidation. The importer must pass it along when it invalidates the tags. It is
   * undefined if there is nothing left to invalidate.
   */
  readonly announcement: Announcement | undefined
  /** Whether the whole region has to be cleared. */
  readonly clears: boolean
}

/**
 * The position up to which the logged tag invalidations have been read. `generation` changes whenever the primary or
 * the list of sites changes, which makes earlier `record` numbers invalid.
 */
export interface AnnouncementsPlace {
  readonly generation: number
  readonly record: number
}

export interface AnnouncementsAnswer {
  readonly place: AnnouncementsPlace
  /**
   * The log position, for each site, up to which the node no longer has the records of tag invalidations. These older
   * invalidations may be missing from the answer.
   */
  readonly lost: readonly Cursor[]
  /** The announced invalidations. An empty tag matches every tag. */
  readonly announced: readonly { readonly announcement: Announcement; readonly tag: Uint8Array }[]
  /** The serial number (stamp) of the latest tag invalidation, or undefined if more invalidations remain to be read. */
  readonly highest: number | undefined
}

export interface AnnounceRequest {
  readonly staleMs: number
  readonly tags: readonly Uint8Array[]
}

export interface CopyRequest {
  readonly key: Uint8Array
  readonly mayBeLarge: boolean
  /** The ids of the sites that should get the entry. An empty list means all sites. */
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

/** Encodes an answer as the blob that forms the payload of a result. */
export function encodeAnswer<T>(layout: Layout<T>, value: NoInfer<T>): Uint8Array {
  return encode(blob, encode(layout, value))
}

/**
 * Returns a function that decodes the output of `encodeAnswer`. The bytes are copied, so the decoded value does not
 * refer to the frame.
 */
export function readAnswer<T>(layout: Layout<T>): (r: ByteReader) => T {
  return (r) => decode(layout, new Uint8Array(r.blob()))
}
