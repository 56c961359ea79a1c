/**
 * The changes in a partition's backlog that an arriving change had not seen, and which of two changes wins (X5, X6).
 *
 * The backlog is read once for a whole section, from the first record that the sender's previous change had not seen. So
 * the cost depends on the writes during one round trip between the sites, not on the length of the backlog.
 */

import { xxh32 } from '../../../kernel/hash.ts'
import { type BrokenRules, keeps } from '../../../kernel/rule-switch.ts'
import {
  type ChangeKind,
  type Cursor,
  covers,
  hasSeen,
  isOfTagStream,
  type SiteChange,
} from '../../../wire/site-changes.ts'
import { EffectKind } from '../../log/effects.ts'
import {
  type Note,
  type NotedEffect,
  type NoteFilter,
  notedEffects,
  positionOf,
} from '../../log/site-notes.ts'
import { type Backlog, NO_RECORD } from '../../state/replicas/backlog.ts'
import type { Replica } from '../../state/replicas/replica.ts'
import type { Horizon } from '../../state/sites/horizon.ts'
import type { Link } from '../../state/sites/link.ts'

/** With more records to read, the key is dropped. */
const RECORDS_MAX = 5000

export interface LoggedChange {
  readonly note: Note
  readonly name: string
  readonly record: number
  readonly sequence: number
  /** Whether it stored its value. */
  readonly isStored: boolean
}

/** A search of a partition's backlog, for a section that has arrived. */
export interface Scan {
  readonly backlog: Backlog
  readonly replica: Replica
  readonly link: Link
  readonly horizon: Horizon
  /** The id of the site that has sent it. */
  readonly origin: number
  /** By its first change. Later ones have seen at least as much. */
  readonly seen: readonly Cursor[]
}

export class UnseenChanges {
  readonly #scan: Scan
  readonly #byKey = new Map<string, LoggedChange[]>()
  /** Of prefixes and tags. */
  readonly #wide: LoggedChange[] = []
  #isComplete = true

  /** @param changes those that will be asked for. Changes of other keys are not decoded */
  constructor(scan: Scan, changes: readonly SiteChange[]) {
    this.#scan = scan
    // The only sender has seen everything that counts.
    if (scan.link.sites.source === '') this.#read(scan, changes)
  }

  /** Whether the backlog has all that the change had not seen. */
  areKnown({ seen }: SiteChange): boolean {
    const isLost = (lost: Cursor): boolean => counts(this.#scan, lost.site) && !hasSeen(seen, lost.site, lost)
    return this.#isComplete && !this.#scan.horizon.lost.some(isLost)
  }

  /** Those that concern its key or one of its tags, the changes of the key in the order of the log. */
  of({ name, seen }: SiteChange, tags: readonly Uint8Array[]): LoggedChange[] {
    if (this.#byKey.size === 0 && this.#wide.length === 0) return []
    const key = latin1(name)
    const wide = this.#wide.filter((other) =>
      other.note.kind === 'tag' ? tags.some((tag) => latin1(tag) === other.name) : key.startsWith(other.name),
    )
    return [...(this.#byKey.get(key) ?? []), ...wide].filter(
      ({ note }) => !hasSeen(seen, note.site, note.position),
    )
  }

  #read(scan: Scan, changes: readonly SiteChange[]): void {
    const { backlog } = scan
    const hashes = new Set(changes.map(({ name }) => shortHash(name, 0, name.length)))
    const concerns: NoteFilter = (_site, kind, { keyStart, keyEnd }, bytes) =>
      isWide(kind) || hashes.has(shortHash(bytes, keyStart, keyEnd))
    skipSeen(scan, Number.POSITIVE_INFINITY)
    let record = resumeAt(scan)
    for (let left = RECORDS_MAX; record !== NO_RECORD && left > 0; left--, record = backlog.next(record)) {
      for (const { note, effect, bytes } of unseenIn(scan, record, concerns)) {
        const name = latin1(bytes.subarray(effect.keyStart, effect.keyEnd))
        const isStored = effect.kind === EffectKind.set
        this.#add({ note, name, record, sequence: backlog.sequence(record), isStored })
      }
    }
    this.#isComplete = record === NO_RECORD
  }

  #add(change: LoggedChange): void {
    const { kind } = change.note
    if (kind === 'restart' && this.#scan.link.sites.onGap === 'keep') return
    if (isWide(kind)) this.#wide.push(change)
    else if (this.#byKey.get(change.name)?.push(change) === undefined) this.#byKey.set(change.name, [change])
  }
}

/**
 * Moves the place from which the backlog is read to the first record with an unseen change.
 * @returns false if it has stopped after decoding `recordsMax` records
 */
export function skipSeen(scan: Scan, recordsMax: number = RECORDS_MAX): boolean {
  const { backlog, link, horizon, origin, seen } = scan
  let record = resumeAt(scan)
  if (record === NO_RECORD || link.sites.source !== '') return true
  // Without a third site only this one's changes count, and their positions are those of their records.
  const isPair = link.sites.members.length === 2
  let left = recordsMax
  for (; backlog.next(record) !== NO_RECORD && left > 0; record = backlog.next(record)) {
    if (isPair && hasSeen(seen, link.self.id, positionOf(backlog, record))) continue
    if (unseenIn(scan, record).length > 0) break
    left--
  }
  horizon.scans.set(origin, { seen, record })
  return left > 0
}

function resumeAt({ backlog, replica, horizon, origin, seen }: Scan): number {
  const last = horizon.scans.get(origin)
  const isResumed = last !== undefined && last.record >= replica.firstRecord && covers(seen, last.seen)
  const record = isResumed ? last.record : replica.firstRecord
  return record < backlog.first || replica.firstRecord === NO_RECORD ? NO_RECORD : record
}

function unseenIn(scan: Scan, record: number, concerns?: NoteFilter): NotedEffect[] {
  const isWanted: NoteFilter = (site, kind, effect, bytes) =>
    effect.regionId === scan.link.region.regionId &&
    site !== scan.origin &&
    !isOfTagStream(kind) &&
    (concerns === undefined || concerns(site, kind, effect, bytes))
  return notedEffects(scan.backlog, record, isWanted).filter(
    ({ note }) => counts(scan, note.site) && !hasSeen(scan.seen, note.site, note.position),
  )
}

function isWide(kind: ChangeKind): boolean {
  return kind === 'clear' || kind === 'restart' || kind === 'tag'
}

/** A collision only costs the decoding of a change. */
function shortHash(bytes: Uint8Array, start: number, end: number): number {
  return xxh32(bytes, start, end, 0) >>> 2
}

function counts({ origin, link }: Scan, site: number): boolean {
  return site !== origin && link.sender(site) !== undefined
}

const REMOVAL = 4
const RANKS: Partial<Record<ChangeKind, number>> = { set: 3, load: 2, copy: 1, expiry: 0 }

export function isRemoval(kind: ChangeKind): boolean {
  return RANKS[kind] === undefined
}

/** X5, for an arriving change and one that it had not seen. Exactly one of the two wins. */
export function beats(
  arrived: Note,
  logged: Note,
  link: Link,
  brokenRules: BrokenRules | undefined,
): boolean {
  if (hasSeen(logged.seen, arrived.site, arrived.position) && keeps(brokenRules, 'site-successor-wins'))
    return false
  const byKind = (RANKS[arrived.kind] ?? REMOVAL) - (RANKS[logged.kind] ?? REMOVAL)
  if (byKind !== 0 && keeps(brokenRules, 'site-kind-wins')) return byKind > 0
  if (arrived.timeMs !== logged.timeMs) return arrived.timeMs > logged.timeMs
  return (link.sender(arrived.site)?.name ?? '') > (link.sender(logged.site)?.name ?? '')
}

function latin1(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('latin1')
}
