/**
 * Holds the importer's local copy of the receiving cluster's log of tag invalidations. The records of that log are
 * called *announcements*. Each has a serial number, its *invalidation stamp*.
 *
 * The cluster must refuse an imported value that is older than an invalidation of one of its tags. For that purpose,
 * the importer dates each value with *write stamps*, which use the same numbering. An invalidation with a higher number
 * counts as newer than the value. The local copy lets the importer compute write stamps without a round trip (X12).
 *
 * Invariant: the copy is complete up to the number `#highest`. Each announcement up to that number is either in the
 * copy, or is covered by an announcement for the wildcard tag ANY. Even an outdated copy is therefore safe, because the
 * announcements that it lacks count as newer than the value.
 */

import { type Cursor, cursorOf, hasSeen, isAfter, type Position, START } from '../wire/site-changes.ts'
import type { AnnouncementsAnswer, AnnouncementsPlace, Stamps } from '../wire/site-requests.ts'

/** The wildcard that matches every tag. It cannot collide with a real tag, because tags are never empty. */
export const ANY = ''
/**
 * The maximum number of tag invalidations remembered per site. Beyond this limit, the older half is merged into one
 * invalidation of the wildcard tag ANY.
 */
const TAGS_MAX = 16_384

interface Announced {
  readonly tag: string
  readonly position: Position
  readonly invalidationStamp: number
}

interface OfSite {
  /** The site's tag invalidations, in ascending order of log position. */
  readonly all: Announced[]
  readonly lastOfTag: Map<string, Announced>
}

export class Announcements {
  /** The position up to which the cluster's log of tag invalidations has been read. */
  place: AnnouncementsPlace = { generation: 0, record: 0 }
  readonly #sites = new Map<number, OfSite>()
  /**
   * The highest invalidation stamp (the serial number of a tag invalidation) that the cluster has reported. It is
   * undefined until the cluster's invalidations have been read to the end once.
   */
  #highest: number | undefined

  /** The log position of each site's latest tag invalidation. */
  get cursors(): readonly Cursor[] {
    return [...this.#sites].map(([site, { all }]) => ({ ...(all.at(-1)?.position ?? START), site }))
  }

  /**
   * Adds a page of tag invalidations that the cluster has returned. Pages may arrive in any order.
   * @returns whether all invalidations have been read
   */
  add(asked: AnnouncementsPlace, { place, lost, announced, highest }: AnnouncementsAnswer): boolean {
    const isSame = place.generation === this.place.generation
    if (place.generation === asked.generation && (!isSame || asked.record > this.place.record)) return false
    if (!isSame) {
      this.#sites.clear()
      this.#highest = undefined
    }
    if (!isSame || place.record > this.place.record) this.place = place
    for (const position of lost)
      if (!hasSeen(this.cursors, position.site, position))
        this.#add(position.site, { tag: ANY, position, invalidationStamp: 0 })
    for (const { announcement, tag } of announced) {
      const { site, position, invalidationStamp } = announcement
      this.#add(site, { tag: nameOf(tag), position, invalidationStamp })
    }
    if (highest !== undefined) this.#highest = Math.max(highest, this.#highest ?? 0)
    return highest !== undefined
  }

  /**
   * Dates an imported value relative to the cluster's tag invalidations, which have serial numbers. The cluster treats
   * any invalidation with a higher number than the returned stamps as newer than the value.
   * @param seen identifies the invalidations that the value's site knew of when it wrote the value, as log positions
   * @param tags the value's tags
   * @returns undefined until the cluster's invalidations have been read once
   */
  stampsOf(seen: readonly Cursor[], tags: readonly string[]): Stamps | undefined {
    if (this.#highest === undefined) return undefined
    let ofOthers = this.#highest
    let isConcerned = false
    for (const [site, { all, lastOfTag }] of this.#sites) {
      const cursor = cursorOf(seen, site) ?? START
      ofOthers = Math.min(ofOthers, firstAfter(all, cursor)?.invalidationStamp ?? ofOthers)
      const isUnseen = (tag: string): boolean => isAfter(lastOfTag.get(tag)?.position ?? START, cursor)
      isConcerned ||= isUnseen(ANY) || tags.some(isUnseen)
    }
    return { ofOwn: isConcerned ? ofOthers : this.#highest, ofOthers }
  }

  #add(site: number, one: Announced): void {
    const known: OfSite = this.#sites.getOrInsertComputed(site, () => ({ all: [], lastOfTag: new Map() }))
    const { all, lastOfTag } = known
    // Ignore an invalidation that is older than the latest known invalidation from the same site, because it is a
    // duplicate.
    if (isAfter(all.at(-1)?.position ?? START, one.position)) return
    lastOfTag.set(one.tag, one)
    if (all.push(one) <= TAGS_MAX) return
    const older = all.splice(0, TAGS_MAX / 2)
    for (const old of older) if (lastOfTag.get(old.tag) === old) lastOfTag.delete(old.tag)
    const rest = {
      tag: ANY,
      position: older.at(-1)?.position ?? START,
      invalidationStamp: older[0]?.invalidationStamp ?? 0,
    }
    all.unshift(rest)
    if (!lastOfTag.has(ANY)) lastOfTag.set(ANY, rest)
  }
}

/** Converts the bytes of a tag to a string that can be used as a map key. */
export function nameOf(tag: Uint8Array): string {
  return Buffer.from(tag.buffer, tag.byteOffset, tag.length).toString('latin1')
}

function firstAfter(all: readonly Announced[], position: Position): Announced | undefined {
  let [low, high] = [0, all.length]
  while (low < high) {
    const middle = (low + high) >>> 1
    if (isAfter(all[middle]?.position ?? START, position)) high = middle
    else low = middle + 1
  }
  return all[low]
}
