/**
 * Applies the tag invalidations of one site to another cluster, and dates that site's values relative to the
 * invalidations (X11, X12).
 *
 * The cluster gives each tag invalidation a serial number, its *invalidation stamp*. This class gives each imported
 * value *write stamps* in the same numbering. The cluster refuses a value if one of its tags was invalidated with a
 * higher number.
 *
 * Invariant: the import position (cursor) moves past an invalidation only after that invalidation has been applied.
 *
 * A value may have to wait until older invalidations have been applied and the cluster has reported their numbers. The
 * wait is not needed for safety. It only keeps an older invalidation from needlessly refusing or removing the value.
 */

import { invalidateAnnounced } from '../client/tags/announced-tags.ts'
import { INVALIDATED_TAGS_MAX, Opcode } from '../wire/operations.ts'
import {
  type ChangedValue,
  type Cursor,
  covers,
  hasSeen,
  isAfter,
  type Origin,
  type Position,
  type Section,
  type SiteChange,
  tagsOf,
  withAdvancedCursor,
} from '../wire/site-changes.ts'
import {
  ANNOUNCEMENTS_ANSWER,
  ANNOUNCEMENTS_PLACE,
  type Announcement,
  type AnnouncementsAnswer,
  type AnnouncementsPlace,
  encode,
  readAnswer,
  type Stamps,
  TAG_IMPORT_ANSWER,
  TAG_IMPORT_REQUEST,
  type TagImportAnswer,
  type TagImportRequest,
} from '../wire/site-requests.ts'
import { ANY, Announcements, nameOf } from './announcements.ts'
import { persist, REMOTE_CALL_OPTIONS, rest, type Services, type SiteClient } from './site-client.ts'

/** The maximum bytes of tags per request, so that the request fits into one frame. */
const PORTION_BYTES = 32 * 1024
/**
 * The pause between two polls of the cluster for new tag invalidations. Polling stops when a poll finds nothing new.
 */
const PAUSE_MS = 50
/**
 * Normally, `#invalidateEarly` applies each batch of tag invalidations as soon as it arrives. Once this many batches
 * are queued, further batches wait and are applied together.
 */
const EARLY_MAX = 64

interface Waiting {
  readonly section: Section
  /** Resolves to true if `#invalidateEarly` has already invalidated these tags, and `#import` need not do so again. */
  readonly isDoneEarly: Promise<boolean> | false
  done(): void
}

/** The tags that are invalidated by one request. An empty list clears the whole region. */
interface Portion {
  readonly tags: readonly Uint8Array[]
  readonly staleMs: number
}

export class TagImporter {
  readonly #client: SiteClient
  readonly #services: Services
  readonly #origin: Origin
  readonly #stamped: () => void
  readonly #waiting: Waiting[] = []
  #isRunning = false
  /**
   * The log position up to which the other site's tag invalidations have been imported, as last reported by the
   * cluster.
   */
  #cursor: Position | undefined
  readonly #announcements = new Announcements()
  /**
   * The log positions of pending invalidations, by tag and oldest first. An invalidation is pending from its arrival
   * until the cluster has applied it and reported its stamp (serial number).
   */
  readonly #pending = new Map<string, Position[]>()
  /**
   * The number of region clears in progress. The region is cleared when tag invalidations from the other site were
   * lost. No values are imported while this is above 0.
   */
  #clearings = 0
  /**
   * The position in each site's log up to which waiting values need that site's tag invalidations. If the sender
   * of a value had seen invalidations from another site, the value is imported only once `#known` covers them.
   */
  #wanted: readonly Cursor[] = []
  /**
   * The position in each site's log up to which this importer has read that site's tag invalidations, and their serial
   * numbers, from the cluster.
   */
  #known: readonly Cursor[] = []
  /**
   * Whether the other site has sent any value yet. The importer reads the cluster's tag invalidations only to check
   * values against them, so it skips those reads until then.
   */
  #hasValues = false
  #readings = 0

  /** @param stamped called when `stampsOf` may now succeed for values that had to wait */
  constructor(client: SiteClient, services: Services, origin: Origin, stamped: () => void) {
    this.#client = client
    this.#services = services
    this.#origin = origin
    this.#stamped = stamped
  }

  add(section: Section, done: () => void): void {
    for (const { name, position } of section.changes) {
      const tag = nameOf(name)
      this.#pending.getOrInsert(tag, []).push(position)
    }
    this.#waiting.push({ section, isDoneEarly: this.#invalidateEarly(section), done })
    if (!this.#isRunning) void this.#run()
  }

  /**
   * Dates an imported value relative to the cluster's numbered tag invalidations. The cluster treats any invalidation
   * with a higher number than the returned stamps as newer than the value. Returns undefined while the value must wait
   * for earlier invalidations to be applied.
   */
  stampsOf(value: ChangedValue): Stamps | undefined {
    const { site } = this.#origin
    const { tagsSeen } = value
    const tags = tagsOf(value).map(nameOf)
    const ofOthers = tags.length === 0 ? [] : tagsSeen.filter((cursor) => cursor.site !== site)
    const isKnown = covers(this.#known, ofOthers)
    if (!this.#hasValues || !(isKnown || covers(this.#wanted, ofOthers))) {
      this.#hasValues = true
      this.#wanted = joined(this.#wanted, ofOthers)
      void this.#read()
    }
    const isPending = (tag: string): boolean => {
      const first = this.#pending.get(tag)?.[0]
      return first !== undefined && hasSeen(tagsSeen, site, first)
    }
    if (!isKnown || this.#clearings > 0 || isPending(ANY) || tags.some(isPending)) return undefined
    const stamps = this.#announcements.stampsOf(tagsSeen, tags)
    // If one of the value's tags still has a pending invalidation, set `ofOwn: 0`, which marks the value as older than
    // every invalidation. The value's writer cannot have known of that invalidation, or the check above would have
    // returned. `#announcements` may not list the invalidation yet, even if `#invalidateEarly` has already applied it.
    return stamps !== undefined && tags.some((tag) => this.#pending.has(tag))
      ? { ...stamps, ofOwn: 0 }
      : stamps
  }

  /**
   * Applies a batch of tag invalidations as soon as it arrives, so that outdated entries vanish quickly. The normal
   * path, `#import`, takes one more round trip, because it first records the invalidations in the cluster's log.
   *
   * If the sites replicate values, `#import` must still invalidate the tags again. The cluster refuses outdated values
   * from other sites only if the tags were invalidated after that log record was written.
   */
  #invalidateEarly({ to, changes }: Section): Promise<boolean> | false {
    const cursor = this.#cursor
    if (cursor === undefined || changes.length === 0 || this.#waiting.length >= EARLY_MAX) return false
    const announcement = { site: this.#origin.site, position: to, invalidationStamp: 0 }
    // A failure is ignored here, because `#import` then repeats the invalidation and reports a persistent error.
    return this.#invalidate(announcement, portionsOf(changes, cursor)).then(
      () => this.#client.membership?.sites.mode === 'invalidate',
      () => false,
    )
  }

  async #invalidate(announcement: Announcement, portions: readonly Portion[]): Promise<void> {
    for (const { tags, staleMs } of portions)
      await invalidateAnnounced(this.#client.calls, announcement, tags, staleMs, REMOTE_CALL_OPTIONS)
  }

  /** Reads the new records of the cluster's log of tag invalidations into the local copy, `#announcements`. */
  async #read(): Promise<void> {
    if (!this.#hasValues) return
    const before = this.#announcements.cursors
    // Compute `known` before the read, so that it excludes the invalidations that this read discovers. The cluster logs
    // an invalidation before applying it, so their final serial numbers may not exist yet. They count as known only
    // after the next read.
    const known = joined(this.#wanted, before)
    this.#readings++
    for (let isComplete = false; !isComplete;) {
      const { place } = this.#announcements
      const answer = await persist(this.#services, () => this.#announcedAfter(place))
      if (answer === undefined) return
      isComplete = this.#announcements.add(place, answer)
    }
    this.#readings--
    this.#known = joined(this.#known, known)
    this.#stamped()
    if (!covers(before, this.#announcements.cursors)) void this.#readSoon()
  }

  async #readSoon(): Promise<void> {
    await rest(this.#services, PAUSE_MS)
    if (this.#readings === 0) await this.#read()
  }

  #announcedAfter(place: AnnouncementsPlace): Promise<AnnouncementsAnswer> {
    const request = (): Uint8Array => encode(ANNOUNCEMENTS_PLACE, place)
    const answer = readAnswer(ANNOUNCEMENTS_ANSWER)
    return this.#client.ask({ opcode: Opcode.announcements, at: 0, request, answer }, REMOTE_CALL_OPTIONS)
  }

  async #run(): Promise<void> {
    this.#isRunning = true
    while (this.#waiting.length > 0 && !this.#services.signal.aborted) {
      const gap = this.#waiting.findIndex(({ section }, i) => {
        const before = this.#waiting[i - 1]?.section
        return before !== undefined && (isAfter(section.from, before.to) || isAfter(before.to, section.from))
      })
      const taken = this.#waiting.splice(0, gap < 0 ? this.#waiting.length : gap)
      const imported = await persist(this.#services, () => this.#import(taken))
      void imported?.read.then(() => this.#release(taken))
      for (const { done } of taken) done()
    }
    this.#isRunning = false
  }

  #release(taken: readonly Waiting[]): void {
    for (const { name } of taken.flatMap(({ section }) => section.changes)) {
      const tag = nameOf(name)
      const positions = this.#pending.get(tag)
      positions?.shift()
      if (positions?.length === 0) this.#pending.delete(tag)
    }
    this.#stamped()
  }

  /**
   * Imports tag invalidations in three steps: records them in the cluster's log, applies them, and advances the
   * cluster's import position.
   * @param taken one or more consecutive batches of invalidations
   * @returns an object whose `read` resolves once the cluster has reported the serial numbers of these invalidations
   */
  async #import(taken: readonly Waiting[]): Promise<{ readonly read: Promise<void> }> {
    const sections = taken.map(({ section }) => section)
    const changes = sections.flatMap((section) => section.changes)
    const { from } = sections[0] as Section
    const { to, asOfMs } = sections.at(-1) as Section
    const restart = changes.findLast(({ kind }) => kind === 'regionRestart')?.position
    const range = { origin: this.#origin, from, to, asOfMs, changes: changes.length, restart }
    const fits = changes.reduce((bytes, { name }) => bytes + 16 + name.length, 0) <= PORTION_BYTES
    const named = fits ? changes.map(({ name, position }) => ({ tag: name, position })) : []
    const { cursor, announcement, clears } = await this.#step({ ...range, step: 'begin', tags: named })
    this.#cursor = cursor
    if (announcement === undefined) return { read: this.#read() }
    const areDone = await Promise.all(taken.map(({ isDoneEarly }) => isDoneEarly))
    const left = sections.flatMap((section, i) => (areDone[i] === true ? [] : section.changes))
    let read = Promise.resolve()
    if (clears) this.#clearings++
    try {
      await this.#invalidate(announcement, clears ? [{ tags: [], staleMs: 0 }] : portionsOf(left, cursor))
      read = this.#read()
    } finally {
      if (clears) void read.then(() => this.#clearings--)
    }
    // Count only the changes after the cluster's import position (`cursor`), because another sender may already have
    // imported the earlier changes.
    const count = changes.filter(({ position }) => isAfter(position, cursor)).length
    await this.#step({ ...range, step: 'finish', changes: count, tags: [] })
    return { read }
  }

  #step(request: TagImportRequest): Promise<TagImportAnswer> {
    const answer = readAnswer(TAG_IMPORT_ANSWER)
    return this.#client.ask(
      { opcode: Opcode.importTags, at: 0, request: () => encode(TAG_IMPORT_REQUEST, request), answer },
      REMOTE_CALL_OPTIONS,
    )
  }
}

function joined(a: readonly Cursor[], b: readonly Cursor[]): readonly Cursor[] {
  return b.reduce((all, cursor) => withAdvancedCursor(all, cursor.site, cursor), a)
}

/** Groups the tags that were invalidated after `cursor` into portions that each fit one request. */
function portionsOf(changes: readonly SiteChange[], cursor: Position): Portion[] {
  const open = new Map<number, { tags: Uint8Array[]; staleMs: number; bytes: number }>()
  const portions = []
  for (const { kind, position, name, graceMs: staleMs } of changes) {
    if (kind !== 'regionTag' || !isAfter(position, cursor)) continue
    let portion = open.get(staleMs)
    if (
      portion === undefined ||
      portion.tags.length === INVALIDATED_TAGS_MAX ||
      portion.bytes > PORTION_BYTES
    ) {
      portion = { tags: [], staleMs, bytes: 0 }
      open.set(staleMs, portion)
      portions.push(portion)
    }
    portion.tags.push(name)
    portion.bytes += 2 + name.length
  }
  return portions
}
