/**
 * Applies the tag invalidations of one site to another cluster, and computes the *write stamps* of that site's values
 * (X11, X12). The cluster numbers its tag invalidations with *invalidation stamps*, and refuses a value if one of its
 * tags has an invalidation stamp above the value's write stamp.
 *
 * Invariant: the cursor (import position) of the tag stream moves past an invalidation only after that invalidation has
 * been applied.
 *
 * Write stamps are safe whenever they are computed. A value is held back only to protect it from an older invalidation,
 * which could otherwise refuse or remove the value in this cluster. The value then waits until that invalidation is
 * applied and the cluster has reported its invalidation stamps.
 */

import { invalidateAnnounced } from '../client/searches/announced-tags.ts'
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
/** The pause between two polls of the cluster for new tag invalidations. Polling continues while it finds any. */
const PAUSE_MS = 50
/**
 * The queue length at which `#invalidateEarly` stops sending separate requests for each arriving section. The
 * invalidations of further sections are then applied in batches.
 */
const EARLY_MAX = 64

interface Waiting {
  readonly section: Section
  /** The result of `#invalidateEarly`, which is true if the section's tags need not be invalidated a second time. */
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
  /** The position up to which the tag stream has been imported, as last reported by the cluster. */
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
   * Log positions in the tag invalidations of all sites except the sending site. `#wanted` is how far these
   * invalidations must be known before the waiting values can be imported. `#known` is how far this importer knows
   * them, including their stamps (serial numbers).
   */
  #wanted: readonly Cursor[] = []
  #known: readonly Cursor[] = []
  /**
   * Whether `stampsOf` has been called for any value. Until then, there is no need to read the cluster's invalidations.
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
      if (this.#pending.get(tag)?.push(position) === undefined) this.#pending.set(tag, [position])
    }
    this.#waiting.push({ section, isDoneEarly: this.#invalidateEarly(section), done })
    if (!this.#isRunning) void this.#run()
  }

  /**
   * Returns the write stamps for an imported value, which tell the cluster which tag invalidations are newer than the
   * value. Returns undefined while the value must wait for earlier invalidations.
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
    // If one of the value's tags still has a pending invalidation here, the value's writer did not know of that
    // invalidation. Stamp 0 marks the value as older than every invalidation. `#announcements` cannot be relied on for
    // this, because `#invalidateEarly` may apply an invalidation before it is listed there.
    return stamps !== undefined && tags.some((tag) => this.#pending.has(tag))
      ? { ...stamps, ofOwn: 0 }
      : stamps
  }

  /**
   * Invalidates a section's tags as soon as the section arrives, so that stale entries vanish quickly. This skips the
   * round trip in which `#import` first announces the invalidation, that is, records it in the cluster's log.
   *
   * If the sites replicate values, `#import` still invalidates the tags a second time. Outdated values are refused only
   * if the tags get a higher invalidation stamp (serial number) than the announcement.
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

  /** Reads the cluster's newly announced tag invalidations into `#announcements`. */
  async #read(): Promise<void> {
    if (!this.#hasValues) return
    const before = this.#announcements.cursors
    // `known` leaves out the invalidations that this read will discover. The cluster first logs an invalidation and
    // only later assigns stamps (serial numbers) to its tags, so these stamps are left to the next read.
    const known = joined(this.#wanted, before)
    this.#readings++
    for (let isComplete = false; !isComplete; ) {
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
   * Records the tag invalidations of some sections in the cluster's log, applies them, and then advances the cluster's
   * import cursor.
   * @param taken one or more sections without a gap between them
   * @returns an object whose `read` resolves once the cluster has reported the stamps (serial numbers) of these
   * invalidations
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
    // Changes up to the cursor are not counted, because another sender may already have imported them.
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
