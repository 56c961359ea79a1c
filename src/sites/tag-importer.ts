/**
 * Carries out the tag invalidations of one site in another cluster, and gets the stamps for that site's values (X11, X12).
 *
 * Invariant: the cursor of the stream of tags moves only after its invalidations are done.
 *
 * Stamps are safe at any time. A value waits only where an invalidation that it had seen would refuse or remove it: until that
 * is done, and the cluster has reported its invalidation stamps.
 */

import { invalidateAnnounced } from '../client/searches/announced-tags.ts'
import { INVALIDATED_TAGS_MAX, Opcode } from '../wire/operations.ts'
import {
  advanced,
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
import { FAR, persist, rest, type Services, type SiteClient } from './site-client.ts'

/** A request with more bytes of tags would not fit into one frame. */
const PORTION_BYTES = 32 * 1024
/** Between two readings of the announcements, while there are new ones. */
const PAUSE_MS = 50
/** With more sections waiting, their invalidations share requests. */
const EARLY_MAX = 64

interface Waiting {
  readonly section: Section
  /** Resolves after its first search: to true if it needs no second one. */
  readonly isDoneEarly: Promise<boolean> | false
  done(): void
}

/** Tags that share a request. None: the region is cleared. */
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
  /** As the cluster has last reported it. */
  #cursor: Position | undefined
  readonly #announcements = new Announcements()
  /** By tag: the invalidations that have arrived and whose invalidation stamps are not known yet, the oldest first. */
  readonly #pending = new Map<string, Position[]>()
  /** While the region is cleared for a gap, all values wait. */
  #clearings = 0
  /** Of the other sites' invalidations: those that values have seen, and those whose invalidation stamps are known. */
  #wanted: readonly Cursor[] = []
  #known: readonly Cursor[] = []
  /** Without values, nothing is read. */
  #hasValues = false
  #readings = 0

  /** @param stamped called when values that have waited may have their stamps */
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

  /** @returns undefined while the value has to wait */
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
    // It had not seen that invalidation, whose first search may be over before it is announced.
    return stamps !== undefined && tags.some((tag) => this.#pending.has(tag))
      ? { ...stamps, ofOwn: 0 }
      : stamps
  }

  /**
   * Removes the entries after one crossing of the link, without waiting for an announcement. Write stamps need
   * invalidation stamps above that of the announcement, so where values travel a second search follows it.
   */
  #invalidateEarly({ to, changes }: Section): Promise<boolean> | false {
    const cursor = this.#cursor
    if (cursor === undefined || changes.length === 0 || this.#waiting.length >= EARLY_MAX) return false
    const announcement = { site: this.#origin.site, position: to, invalidationStamp: 0 }
    // The second search makes up for a failure, and reports one that lasts.
    return this.#invalidate(announcement, portionsOf(changes, cursor)).then(
      () => this.#client.membership?.sites.mode === 'invalidate',
      () => false,
    )
  }

  async #invalidate(announcement: Announcement, portions: readonly Portion[]): Promise<void> {
    for (const { tags, staleMs } of portions)
      await invalidateAnnounced(this.#client.calls, announcement, tags, staleMs, FAR)
  }

  /** Brings the announcements up to date. */
  async #read(): Promise<void> {
    if (!this.#hasValues) return
    const before = this.#announcements.cursors
    // The stamps of an invalidation follow its announcement, so only the next reading has them.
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
    return this.#client.ask({ opcode: Opcode.announcements, at: 0, request, answer }, FAR)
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
   * @param taken one at least, without a gap between them
   * @returns `read` resolves once their invalidation stamps are known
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
    // Another sender may have brought the first ones.
    const count = changes.filter(({ position }) => isAfter(position, cursor)).length
    await this.#step({ ...range, step: 'finish', changes: count, tags: [] })
    return { read }
  }

  #step(request: TagImportRequest): Promise<TagImportAnswer> {
    const answer = readAnswer(TAG_IMPORT_ANSWER)
    return this.#client.ask(
      { opcode: Opcode.importTags, at: 0, request: () => encode(TAG_IMPORT_REQUEST, request), answer },
      FAR,
    )
  }
}

function joined(a: readonly Cursor[], b: readonly Cursor[]): readonly Cursor[] {
  return b.reduce((all, cursor) => advanced(all, cursor.site, cursor), a)
}

/** The tags that were invalidated after the cursor. */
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
