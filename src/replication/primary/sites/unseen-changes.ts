/**
 * The changes in a partition's backlog that an arriving change had not seen, and which of two changes wins (X5, X6).
 *
 * The backlog is read once for a whole section, from the first record that the sender's previous change had not seen. So
 * the cost depends on the writes during one round trip between the sites, not on the length of the backlog.
 */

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
import { type Note, notedEffects, positionOf } from '../../log/site-notes.ts'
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

export class UnseenChanges {
  readonly #link: Link
  readonly #horizon: Horizon
  readonly #origin: number
  readonly #byKey = new Map<string, LoggedChange[]>()
  /** Of prefixes and tags. */
  readonly #wide: LoggedChange[] = []
  #isComplete = true

  /** @param seen by the first change that is asked for. Later ones have seen at least as much */
  constructor(
    backlog: Backlog,
    replica: Replica,
    link: Link,
    horizon: Horizon,
    origin: number,
    seen: readonly Cursor[],
  ) {
    this.#link = link
    this.#horizon = horizon
    this.#origin = origin
    // The only sender has seen everything that counts.
    if (link.sites.source === '') this.#read(backlog, replica, seen)
  }

  /** Whether the backlog has all that the change had not seen. */
  areKnown({ seen }: SiteChange): boolean {
    const isLost = (lost: Cursor): boolean => this.#counts(lost.site) && !hasSeen(seen, lost.site, lost)
    return this.#isComplete && !this.#horizon.lost.some(isLost)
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

  #counts(site: number): boolean {
    return site !== this.#origin && this.#link.sender(site) !== undefined
  }

  #read(backlog: Backlog, replica: Replica, seen: readonly Cursor[]): void {
    const { region, self, sites } = this.#link
    const last = this.#horizon.scans.get(this.#origin)
    const isResumed = last !== undefined && last.record >= replica.firstRecord && covers(seen, last.seen)
    let record = isResumed ? last.record : replica.firstRecord
    if (record < backlog.first) return
    // Without a third site only this one's changes count, and their positions are those of their records.
    if (sites.members.length === 2)
      while (backlog.next(record) !== NO_RECORD && hasSeen(seen, self.id, positionOf(backlog, record)))
        record = backlog.next(record)
    let first: number | undefined
    for (let left = RECORDS_MAX; record !== NO_RECORD && left > 0; record = backlog.next(record)) {
      for (const { note, effect, bytes } of notedEffects(backlog, record)) {
        if (effect.regionId !== region.regionId || isOfTagStream(note.kind) || !this.#counts(note.site))
          continue
        if (hasSeen(seen, note.site, note.position)) continue
        first ??= record
        const name = latin1(bytes.subarray(effect.keyStart, effect.keyEnd))
        const isStored = effect.kind === EffectKind.set
        this.#add({ note, name, record, sequence: backlog.sequence(record), isStored })
      }
      if (first !== undefined) left--
    }
    this.#isComplete = record === NO_RECORD
    this.#horizon.scans.set(this.#origin, { seen, record: first ?? replica.lastRecord })
  }

  #add(change: LoggedChange): void {
    const { kind } = change.note
    if (kind === 'restart' && this.#link.sites.onGap === 'keep') return
    if (kind === 'clear' || kind === 'restart' || kind === 'tag') this.#wide.push(change)
    else if (this.#byKey.get(change.name)?.push(change) === undefined) this.#byKey.set(change.name, [change])
  }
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
