/**
 * Two sites can change a key concurrently. A change has *seen* the changes that its site had received when it was made,
 * and may conflict with all others. For a change from another site, this file finds the unseen changes in the local
 * log, and decides which change wins (rules X5 and X6 of docs/internals/features/sites.md).
 *
 * The backlog (the buffer of recent log records) is read once for each section, a run of changes that arrive together.
 * Reading starts at the first record that the sender's previous change had not seen. So the cost depends on the writes
 * during one round trip between the sites, not on the length of the backlog.
 */

import { xxh32 } from '../../kernel/hash.ts'
import { type BrokenRules, isRuleEnabled } from '../../kernel/rule-switch.ts'
import { EffectKind } from '../../replication/log/effects.ts'
import { type Backlog, NO_RECORD } from '../../replication/state/replicas/backlog.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import {
  type ChangeKind,
  type Cursor,
  covers,
  hasSeen,
  isOfTagStream,
  type SiteChange,
} from '../../wire/site-changes.ts'
import type { Horizon } from './horizon.ts'
import type { Link } from './link.ts'
import { type Note, type NotedEffect, type NoteFilter, notedEffects, positionOf } from './site-notes.ts'

/** The most records that are read for a section. If there are more, its values cannot be checked and are dropped. */
const RECORDS_MAX = 5000

export interface LoggedChange {
  readonly note: Note
  readonly name: string
  readonly record: number
  readonly sequence: number
  /** Whether the change stored a value in this site. A change that lost a conflict is logged without its value. */
  readonly isStored: boolean
}

/** A search of a partition's backlog, for a section that has arrived. */
export interface Scan {
  readonly backlog: Backlog
  readonly replica: Replica
  readonly link: Link
  /** Says which changes have left the backlog, and where the last scan for each sender stopped. */
  readonly horizon: Horizon
  /** The id of the site that has sent the section. */
  readonly origin: number
  /** What the first change of the section had seen. Its later changes have seen at least as much. */
  readonly seen: readonly Cursor[]
}

export class UnseenChanges {
  readonly #scan: Scan
  readonly #byKey = new Map<string, LoggedChange[]>()
  /** The unseen changes that affect many keys: clears, restarts and tag invalidations. */
  readonly #multiKeyChanges: LoggedChange[] = []
  #isComplete = true

  /** @param changes the arriving changes. Logged changes of other keys are not decoded */
  constructor(scan: Scan, changes: readonly SiteChange[]) {
    this.#scan = scan
    // A site that follows a single source has no concurrent changes, so it need not read its backlog.
    if (scan.link.sites.source === '') this.#readBacklog(scan, changes)
  }

  /** Whether all changes that this change had not seen were still in the backlog, and have been read. */
  isCompleteFor({ seen }: SiteChange): boolean {
    const isUnseenAndGone = (lost: Cursor): boolean =>
      mayConflict(this.#scan, lost.site) && !hasSeen(seen, lost.site, lost)
    return this.#isComplete && !this.#scan.horizon.lost.some(isUnseenAndGone)
  }

  /**
   * Returns the unseen changes that affect the key or the tags of a change. Those of the key come first, in log order.
   */
  of({ name, seen }: SiteChange, tags: readonly Uint8Array[]): LoggedChange[] {
    if (this.#byKey.size === 0 && this.#multiKeyChanges.length === 0) return []
    const key = latin1(name)
    const multiKey = this.#multiKeyChanges.filter((other) =>
      other.note.kind === 'tag' ? tags.some((tag) => latin1(tag) === other.name) : key.startsWith(other.name),
    )
    return [...(this.#byKey.get(key) ?? []), ...multiKey].filter(
      ({ note }) => !hasSeen(seen, note.site, note.position),
    )
  }

  #readBacklog(scan: Scan, changes: readonly SiteChange[]): void {
    const { backlog } = scan
    const hashes = new Set(changes.map(({ name }) => shortHash(name, 0, name.length)))
    const isRelevant: NoteFilter = (_site, kind, { keyStart, keyEnd }, bytes) =>
      affectsManyKeys(kind) || hashes.has(shortHash(bytes, keyStart, keyEnd))
    skipSeen(scan, Number.POSITIVE_INFINITY)
    let record = firstRecordToRead(scan)
    for (
      let recordsLeft = RECORDS_MAX;
      record !== NO_RECORD && recordsLeft > 0;
      recordsLeft--, record = backlog.next(record)
    ) {
      for (const { note, effect, bytes } of unseenIn(scan, record, isRelevant)) {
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
    if (affectsManyKeys(kind)) this.#multiKeyChanges.push(change)
    else if (this.#byKey.get(change.name)?.push(change) === undefined) this.#byKey.set(change.name, [change])
  }
}

/**
 * Moves the place from which the backlog is read to the first record with an unseen change.
 * @returns false if it has stopped after decoding `recordsMax` records
 */
export function skipSeen(scan: Scan, recordsMax: number = RECORDS_MAX): boolean {
  const { backlog, link, horizon, origin, seen } = scan
  let record = firstRecordToRead(scan)
  if (record === NO_RECORD || link.sites.source !== '') return true
  // With two sites, only local changes can be unseen. They have the positions of their records, so seen records can be
  // skipped without decoding.
  const hasTwoSites = link.sites.members.length === 2
  let recordsLeft = recordsMax
  for (; backlog.next(record) !== NO_RECORD && recordsLeft > 0; record = backlog.next(record)) {
    if (hasTwoSites && hasSeen(seen, link.self.id, positionOf(backlog, record))) continue
    if (unseenIn(scan, record).length > 0) break
    recordsLeft--
  }
  horizon.conflictScans.set(origin, { seen, record })
  return recordsLeft > 0
}

function firstRecordToRead({ backlog, replica, horizon, origin, seen }: Scan): number {
  const lastScan = horizon.conflictScans.get(origin)
  const isResumed =
    lastScan !== undefined && lastScan.record >= replica.firstRecord && covers(seen, lastScan.seen)
  const record = isResumed ? lastScan.record : replica.firstRecord
  return record < backlog.first || replica.firstRecord === NO_RECORD ? NO_RECORD : record
}

function unseenIn(scan: Scan, record: number, isRelevant?: NoteFilter): NotedEffect[] {
  const isWanted: NoteFilter = (site, kind, effect, bytes) =>
    effect.regionId === scan.link.region.regionId &&
    site !== scan.origin &&
    !isOfTagStream(kind) &&
    (isRelevant === undefined || isRelevant(site, kind, effect, bytes))
  return notedEffects(scan.backlog, record, isWanted).filter(
    ({ note }) => mayConflict(scan, note.site) && !hasSeen(scan.seen, note.site, note.position),
  )
}

function affectsManyKeys(kind: ChangeKind): boolean {
  return kind === 'clear' || kind === 'restart' || kind === 'tag'
}

/** Hashes a key for the filter of changes. A collision is harmless: it only costs the decoding of a change. */
function shortHash(bytes: Uint8Array, start: number, end: number): number {
  return xxh32(bytes, start, end, 0) >>> 2
}

/** Whether the changes of a site can conflict with the section. Those of its sender and of removed sites cannot. */
function mayConflict({ origin, link }: Scan, site: number): boolean {
  return site !== origin && link.sender(site) !== undefined
}

const REMOVAL_RANK = 4
const RANKS: Partial<Record<ChangeKind, number>> = { set: 3, load: 2, copy: 1, expiry: 0 }

export function isRemoval(kind: ChangeKind): boolean {
  return RANKS[kind] === undefined
}

/**
 * Whether an incoming change wins against a logged change that it had not seen (X5). The logged change wins if it had
 * seen the incoming change. Otherwise RANKS decides, then the time, then the site name, so all sites agree.
 */
export function beats(
  incoming: Note,
  logged: Note,
  link: Link,
  brokenRules: BrokenRules | undefined,
): boolean {
  if (
    hasSeen(logged.seen, incoming.site, incoming.position) &&
    isRuleEnabled(brokenRules, 'site-successor-wins')
  )
    return false
  const rankDifference = (RANKS[incoming.kind] ?? REMOVAL_RANK) - (RANKS[logged.kind] ?? REMOVAL_RANK)
  if (rankDifference !== 0 && isRuleEnabled(brokenRules, 'site-kind-wins')) return rankDifference > 0
  if (incoming.timeMs !== logged.timeMs) return incoming.timeMs > logged.timeMs
  return (link.sender(incoming.site)?.name ?? '') > (link.sender(logged.site)?.name ?? '')
}

function latin1(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('latin1')
}
