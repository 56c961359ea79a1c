/**
 * The tag invalidations that a cluster has announced, as an importer has read them. They give each value its stamps without a
 * round trip (X12).
 *
 * Invariant: every announcement with an invalidation stamp up to `#highest` is here, or is covered by a later one for
 * ANY tag. So write stamps are safe however old this copy is: what it lacks has higher invalidation stamps.
 */

import { type Cursor, cursorOf, hasSeen, isAfter, type Position, START } from '../wire/site-changes.ts'
import type { AnnouncementsAnswer, AnnouncementsPlace, Stamps } from '../wire/site-requests.ts'

/** No tag is empty. */
export const ANY = ''
/** Of one site. The older half then becomes one announcement for any tag. */
const TAGS_MAX = 16_384

interface Announced {
  readonly tag: string
  readonly position: Position
  readonly invalidationStamp: number
}

interface OfSite {
  /** Positions ascend. */
  readonly all: Announced[]
  readonly lastOfTag: Map<string, Announced>
}

export class Announcements {
  /** How far they have been read. */
  place: AnnouncementsPlace = { generation: 0, record: 0 }
  readonly #sites = new Map<number, OfSite>()
  /** Undefined until they have been read to the end once. */
  #highest: number | undefined

  /** The last announcement of each site. */
  get cursors(): readonly Cursor[] {
    return [...this.#sites].map(([site, { all }]) => ({ ...(all.at(-1)?.position ?? START), site }))
  }

  /** Answers may come in any order. @returns whether nothing is left to read */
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

  /** For a value with these tags that had seen so much. @returns undefined until they have been read */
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
    const known: OfSite = this.#sites.get(site) ?? { all: [], lastOfTag: new Map() }
    this.#sites.set(site, known)
    const { all, lastOfTag } = known
    // A repeat.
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

/** The bytes of a tag as the key of a map. */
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
