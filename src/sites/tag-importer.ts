/**
 * Carries out the tag invalidations of one site in another cluster, and gets the stamps for that site's values (X11, X12).
 *
 * Invariant: the cursor of the stream of tags moves only after its invalidations are done. A stamp is asked for after those
 * that have arrived, so that a value is not refused because of one that it had seen.
 */

import { invalidateAnnounced } from '../client/searches/announced-tags.ts'
import { varint } from '../wire/layouts.ts'
import { INVALIDATED_TAGS_MAX, Opcode } from '../wire/operations.ts'
import {
  type ChangedValue,
  CURSORS,
  type Cursor,
  covers,
  isAfter,
  type Origin,
  type Section,
  type SiteChange,
} from '../wire/site-changes.ts'
import {
  encode,
  readAnswer,
  TAG_IMPORT_ANSWER,
  TAG_IMPORT_REQUEST,
  type TagImportAnswer,
  type TagImportRequest,
} from '../wire/site-requests.ts'
import { FAR, persist, type Services, type SiteClient } from './site-client.ts'

const STAMPS_MAX = 256
const RECENT_MS = 1000
/** A request with more bytes of tags would not fit into one frame. */
const PORTION_BYTES = 32 * 1024

interface Waiting {
  readonly section: Section
  done(): void
}

interface Stamp {
  readonly seen: readonly Cursor[]
  /** Undefined until the cluster has answered. */
  mark: number | undefined
  /** When a value last needed it. */
  usedMs: number
}

export class TagImporter {
  readonly #client: SiteClient
  readonly #services: Services
  readonly #origin: Origin
  readonly #stamped: () => void
  #waiting: Waiting[] = []
  #isRunning = false
  /** Resolves once the invalidations that have arrived are done. */
  #invalidated: Promise<void> = Promise.resolve()
  readonly #stamps = new Map<string, Stamp>()
  #latest: Stamp | undefined

  /** @param stamped called when a stamp has arrived */
  constructor(client: SiteClient, services: Services, origin: Origin, stamped: () => void) {
    this.#client = client
    this.#services = services
    this.#origin = origin
    this.#stamped = stamped
  }

  add(section: Section, done: () => void): void {
    if (section.changes.length === 0) this.#waiting.push({ section, done })
    else {
      const own = new Promise<void>((resolve) => this.#waiting.push({ section, done: resolve }))
      this.#invalidated = own.then(done)
    }
    if (!this.#isRunning) void this.#run()
  }

  /** @returns undefined until the cluster has answered */
  stampOf({ tagsSeen, tagCount }: ChangedValue): number | undefined {
    const name = tagsSeen.map(({ site, epoch, sequence }) => `${site}:${epoch}:${sequence}`).join()
    const nowMs = this.#services.core.clock.nowMs()
    let stamp = this.#stamps.get(name)
    if (stamp === undefined) {
      stamp = { seen: tagsSeen, mark: undefined, usedMs: nowMs }
      this.#stamps.set(name, stamp)
      for (const [old, { mark }] of this.#stamps)
        if (this.#stamps.size > STAMPS_MAX && mark !== undefined) this.#stamps.delete(old)
      void this.#ask(stamp)
    }
    stamp.usedMs = nowMs
    if (stamp.mark !== undefined || tagCount > 0) return stamp.mark
    // An older stamp is safe, and spares a busy link the wait. It costs misses of reads that name tags, and values just after a gap.
    const latest = this.#latest
    const isRecent = latest !== undefined && nowMs - latest.usedMs < RECENT_MS
    return isRecent && covers(tagsSeen, latest.seen) ? latest.mark : undefined
  }

  async #ask(stamp: Stamp): Promise<void> {
    await this.#invalidated
    const what = {
      opcode: Opcode.tagStamp,
      at: 0,
      request: () => encode(CURSORS, stamp.seen),
      answer: readAnswer(varint),
    }
    stamp.mark = await persist(this.#services, () => this.#client.ask(what, FAR, true))
    const before = this.#latest?.seen ?? []
    if (covers(stamp.seen, before) || !covers(before, stamp.seen)) this.#latest = stamp
    this.#stamped()
  }

  async #run(): Promise<void> {
    this.#isRunning = true
    while (this.#waiting.length > 0 && !this.#services.signal.aborted) {
      const gap = this.#waiting.findIndex(({ section }, i) => {
        const before = this.#waiting[i - 1]?.section
        return before !== undefined && (isAfter(section.from, before.to) || isAfter(before.to, section.from))
      })
      const taken = this.#waiting.splice(0, gap < 0 ? this.#waiting.length : gap)
      const hasMarked = await persist(this.#services, () => this.#import(taken.map(({ section }) => section)))
      this.#renewStamps(hasMarked === true)
      for (const { done } of taken) done()
    }
    this.#isRunning = false
  }

  /** Stamps stay safe, but fall behind the marks. With each heartbeat the latest is asked for again. */
  #renewStamps(areOutdated: boolean): void {
    const latest = this.#latest
    for (const [name, stamp] of this.#stamps)
      if (stamp.mark !== undefined && (areOutdated || stamp !== latest)) this.#stamps.delete(name)
    if (latest !== undefined && !areOutdated) void this.#ask(latest)
  }

  /** @param sections one at least, without a gap between them. @returns whether tags were marked */
  async #import(sections: readonly Section[]): Promise<boolean> {
    const changes = sections.flatMap((section) => section.changes)
    const { from } = sections[0] as Section
    const { to, asOfMs } = sections.at(-1) as Section
    const restart = changes.findLast(({ kind }) => kind === 'regionRestart')?.position
    const range = { origin: this.#origin, from, to, asOfMs, changes: changes.length, restart }
    const { cursor, announcement, clears } = await this.#step({ ...range, step: 'begin' })
    if (announcement === undefined) return false
    const { calls } = this.#client
    const fresh = changes.filter(({ kind, position }) => kind === 'regionTag' && isAfter(position, cursor))
    const portions = clears ? [{ tags: [], staleMs: 0 }] : portionsOf(fresh)
    for (const { tags, staleMs } of portions)
      await invalidateAnnounced(calls, announcement, tags, staleMs, FAR)
    // Its mark would refuse values without tags, too.
    if (clears) this.#latest = undefined
    await this.#step({ ...range, step: 'finish' })
    return true
  }

  #step(request: TagImportRequest): Promise<TagImportAnswer> {
    const answer = readAnswer(TAG_IMPORT_ANSWER)
    return this.#client.ask(
      { opcode: Opcode.importTags, at: 0, request: () => encode(TAG_IMPORT_REQUEST, request), answer },
      FAR,
      true,
    )
  }
}

/** Tags that share a request. */
function portionsOf(changes: readonly SiteChange[]): { tags: Uint8Array[]; staleMs: number }[] {
  const open = new Map<number, { tags: Uint8Array[]; staleMs: number; bytes: number }>()
  const portions = []
  for (const { name, graceMs: staleMs } of changes) {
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
