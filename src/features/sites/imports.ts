/**
 * Applies the changes of another site to a partition (rules X4 to X10 of docs/internals/features/sites.md). They arrive in
 * *sections*, each with all changes between two positions of the sender's log. The *cursor* is the position up to which
 * they have been imported. A change has *seen* the changes that its site had imported when it was made.
 *
 * - The changes at one position are logged in one batch with the new cursor, so each takes effect exactly once.
 * - Even a change that loses a conflict is logged, because changes from a third site must be compared with it.
 * - A removal always applies. A value is stored only if it wins against every change that it had not seen. If that
 *   cannot be determined, its key is removed.
 */

import { type EntryIndex, Freshness, NO_ENTRY } from '../../engine/engine.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import type { RoleTags } from '../../kernel/role-tags.ts'
import { isRuleEnabled, type Rule } from '../../kernel/rule-switch.ts'
import type { LogShipping } from '../../replication/followers/log-shipping.ts'
import type { StagedValue } from '../../replication/large-values/large-value-sender.ts'
import {
  EffectKind,
  writeBatch,
  writeInvalidation,
  writeSetStart,
  writeTtl,
} from '../../replication/log/effects.ts'
import type { ReplicationLog } from '../../replication/log/replication-log.ts'
import { hasRoomForBatch, type Write } from '../../replication/primary/admitted-write.ts'
import type { ClearSteps } from '../../replication/primary/clear-steps.ts'
import type { ExpiryAndEviction } from '../../replication/primary/expiry-and-eviction.ts'
import type { WriteLimits } from '../../replication/primary/write-limits.ts'
import type { NodeState } from '../../replication/state/node-state.ts'
import { isReservedForOthers } from '../../replication/state/regions/reserved-entries.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import type { SiteMember } from '../../topology/sites.ts'
import { INLINE_VALUE_BYTES_MAX } from '../../wire/frames.ts'
import { TTL_MS_MAX } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import {
  type ChangedValue,
  cursorOf,
  isAddressedTo,
  isAfter,
  isOfTagStream,
  isUnnamed,
  type Position,
  removal,
  type Section,
  type SiteChange,
  START,
  tagsOf,
} from '../../wire/site-changes.ts'
import {
  decode,
  IMPORT_REQUEST,
  type ImportedSection,
  NO_STAMPS,
  type Stamps,
} from '../../wire/site-requests.ts'
import type { FillLeases } from '../loading/fill-leases.ts'
import type { TagSweeps } from '../tags/tag-sweeps.ts'
import { importedTtlField } from './imported-ttl.ts'
import type { ImportProgress, Link } from './link.ts'
import type { Links } from './links.ts'
import type { SiteNotes } from './site-notes.ts'
import { EMPTY_NOTE, NO_BYTES, type Note, notedEffects, writeEffectHead, writeNote } from './site-notes.ts'
import { isOutdated } from './tag-stream.ts'
import { type UnnamedKeys, unnamedKeys } from './unnamed-keys.ts'
import { beats, isRemoval, type LoggedChange, type Scan, skipSeen, UnseenChanges } from './unseen-changes.ts'

export interface ImportsParts extends NodeState {
  readonly links: Links
  readonly notes: SiteNotes
  readonly fillLeases: FillLeases
  readonly log: ReplicationLog
  readonly shipping: LogShipping
  readonly tagSweeps: TagSweeps
  readonly clearSteps: ClearSteps
  readonly expiryAndEviction: ExpiryAndEviction
  readonly limits: WriteLimits
}

/** A section that is being imported. */
interface SectionImport {
  readonly replica: Replica
  readonly link: Link
  readonly origin: SiteMember
  readonly changes: readonly SiteChange[]
  /** The roles of the caller, which decide whether it may replace reserved entries. */
  readonly roles: RoleTags
  /** The statistics of the imports from the sending site. */
  readonly arrivals: ImportProgress
  readonly nowMs: number
  /** The time of the partition minus that of the wall clock. */
  readonly offsetMs: number
  /** The large value that was uploaded separately. A section with such a value has only one change. */
  readonly staged: StagedValue | undefined
  unseen: UnseenChanges | undefined
  unnamed: UnnamedKeys | undefined
  /** Whether the batch that is being written stores `staged`. */
  batchUsesStagedValue: boolean
}

/** One change of a section, with the entry that its key has in this site. */
interface IncomingChange {
  readonly change: SiteChange
  readonly note: Note
  readonly entry: EntryIndex
  readonly stamps: Stamps
}

export class Imports {
  readonly #parts: ImportsParts
  readonly #effects = new ByteWriter(4096)

  constructor(parts: ImportsParts) {
    this.#parts = parts
  }

  /**
   * @returns false if an earlier section has to come first
   * @throws CacheError OVERLOADED, PROTOCOL_ERROR. The changes before the one that failed are imported
   */
  apply(
    replica: Replica,
    link: Link,
    origin: SiteMember,
    { section, isFirst, stamps }: ImportedSection,
    roles: RoleTags,
    staged?: StagedValue,
  ): boolean {
    const { links, log, clock } = this.#parts
    this.#validateSection(replica, link, section)
    const storedCursor = cursorOf(links.cursors(replica.partition, link.region.regionId, false), origin.id)
    const isGap = isAfter(section.from, storedCursor ?? START)
    if (isGap && !isFirst) return false
    const nowMs = log.timeMs(replica)
    const arrivals = link.arrivals(origin.id)
    const offsetMs = nowMs - Math.floor(clock.wallMs())
    const sectionImport: SectionImport = {
      replica,
      link,
      origin,
      changes: section.changes,
      roles,
      arrivals,
      nowMs,
      offsetMs,
      staged,
      unseen: undefined,
      unnamed: undefined,
      batchUsesStagedValue: false,
    }
    let cursor: Position = storedCursor ?? START
    if (isGap || storedCursor === undefined) {
      cursor = section.from
      // After a switch to a new source, this site may hold entries that the former source never sent to the new one.
      const mayLackChanges = isGap || link.sites.source !== ''
      const clears = mayLackChanges && link.sites.onGap === 'clear' && this.#keepsRule('site-gap-clears')
      if (clears) links.countEmptying(link, replica.partition, isGap ? 'gap' : 'new-source')
      this.#logChanges(sectionImport, cursor, clears ? [removal('clear', NO_BYTES, cursor)] : [], [])
      if (storedCursor !== undefined) arrivals.gaps++
    }
    const { changes } = section
    for (let from = 0, to = 0; from < changes.length; from = to) {
      const { position } = changes[from] as SiteChange
      while (to < changes.length && !isAfter((changes[to] as SiteChange).position, position)) to++
      if (!isAfter(position, cursor) && this.#keepsRule('site-skips-repeats')) continue
      this.#logChanges(sectionImport, position, changes.slice(from, to), stamps.slice(from, to))
      arrivals.imported += to - from
      cursor = position
    }
    if (isAfter(section.to, cursor)) this.#logChanges(sectionImport, section.to, [], [])
    arrivals.recordArrival(section.stream, section.asOfMs, isAfter(cursor, section.to), clock.monotonicMs())
    return true
  }

  /**
   * Does part of the work of `apply` in advance, so that `apply` does not block the event loop: it skips a bounded
   * number of local log records that the sender had already seen. Returns true when none are left.
   */
  prepare(replica: Replica, link: Link, origin: SiteMember, { changes }: Section): boolean {
    const first = changes.find(({ kind }) => !isRemoval(kind))
    return first === undefined || skipSeen(this.#describeScan(replica, link, origin, first))
  }

  /**
   * Handles IMPORT_UPLOADED, a section whose only change has a large value. Answers `absent` if an earlier section has
   * to come first.
   */
  importUploaded({ replica, op, body, staged, outcome }: Write): void {
    const link = this.#parts.links.require(op.regionId)
    const { origin, sections } = decode(IMPORT_REQUEST, body.subarray(op.patternStart, op.patternEnd))
    const [onlySection] = sections
    if (
      onlySection === undefined ||
      sections.length > 1 ||
      onlySection.section.changes.length > 1 ||
      staged === undefined
    )
      throw invalidArgument('only a single large value can be uploaded for an import')
    if (!this.apply(replica, link, link.admit(origin), onlySection, op.roles, staged))
      outcome.status = Status.absent
    outcome.markReadOnlyAt(replica.lastSequence)
  }

  #keepsRule(rule: Rule): boolean {
    return isRuleEnabled(this.#parts.brokenRules, rule)
  }

  #validateSection({ partition }: Replica, link: Link, { stream, from, to, changes }: Section): void {
    const { region } = link
    if (stream >= link.tagStream || link.partitionOf(stream) !== partition)
      throw new CacheError('PROTOCOL_ERROR', `the stream ${stream} is not in partition ${partition}`)
    let previous = from
    for (const { kind, name, position } of changes) {
      const hasSingleKey = kind !== 'clear' && kind !== 'restart' && kind !== 'tag'
      const isInPartition =
        !hasSingleKey || this.#parts.regions.locate(region.regionId, name, 0, name.length) === partition
      const isOrdered = position.epoch > 0 && !isAfter(previous, position) && !isAfter(position, to)
      if (!isInPartition || !isOrdered || isOfTagStream(kind))
        throw new CacheError('PROTOCOL_ERROR', 'a change does not belong into its section')
      previous = position
    }
  }

  /** Logs changes and moves the cursor. The cursor comes first: if there is no memory for it, nothing has changed. */
  #logChanges(
    sectionImport: SectionImport,
    position: Position,
    changes: readonly SiteChange[],
    stamps: readonly Stamps[],
  ): void {
    const { log, shipping, tagSweeps, expiryAndEviction } = this.#parts
    const { replica, link, origin, nowMs } = sectionImport
    const tags = changes.filter(({ kind }) => kind === 'tag').length
    if (tags > 0) tagSweeps.admit(replica, tags)
    const hasClears = changes.some(({ kind }) => kind === 'clear' || kind === 'restart')
    if (hasClears) this.#parts.clearSteps.admit(replica)
    const w = this.#effects
    w.clear()
    this.#parts.notes.moveCursor(w, replica.partition, link, false, { ...position, site: origin.id }, nowMs)
    for (const [i, receivedChange] of changes.entries()) {
      const change = isUnnamed(receivedChange)
        ? this.#resolveKey(sectionImport, receivedChange)
        : receivedChange
      const { kind, timeMs, seen } = change
      const note = { ...EMPTY_NOTE, site: origin.id, kind, position, timeMs, seen }
      writeNote(w, note)
      this.#decide(sectionImport, change, note, stamps[i] ?? NO_STAMPS)
    }
    const staged = sectionImport.batchUsesStagedValue ? sectionImport.staged : undefined
    sectionImport.batchUsesStagedValue = false
    log.effect.clear()
    writeBatch(log.effect, undefined, NO_BYTES, 1 + changes.length, w, staged?.stageId)
    shipping.append(replica, undefined, nowMs, staged)
    if (tags > 0) tagSweeps.begin(replica)
    if (hasClears) this.#parts.clearSteps.add(replica)
    expiryAndEviction.makeRoom(replica, link.region.regionId)
  }

  /**
   * Finds the key of an *unnamed* removal, which has only a digest of the key because the sender lacks permission to
   * read the entry (X14). The change stays unnamed if no key matches, and becomes a clear if the key is ambiguous.
   */
  #resolveKey(sectionImport: SectionImport, change: SiteChange): SiteChange {
    sectionImport.unnamed ??= unnamedKeys(
      this.#parts.engine,
      sectionImport.replica.partition,
      sectionImport.link.region.regionId,
      sectionImport.changes,
    )
    const key = sectionImport.unnamed.get(change.expiresAtMs)
    if (key === undefined) return change
    if (key === 'many')
      this.#parts.links.countEmptying(sectionImport.link, sectionImport.replica.partition, 'reserved-key')
    return key === 'many'
      ? removal('clear', NO_BYTES, change.position)
      : removal('dropped', key, change.position)
  }

  /** Decides a change. It must write exactly one effect, because the batch counts one for each change. */
  #decide(sectionImport: SectionImport, change: SiteChange, note: Note, stamps: Stamps): void {
    const { engine, fillLeases, tagSweeps } = this.#parts
    const { replica, link, nowMs } = sectionImport
    const { regionId } = link.region
    const { kind, name, value } = change
    const w = this.#effects
    if (kind === 'copy' && !isAddressedTo(change, link.self.id)) {
      writeEffectHead(w, EffectKind.unchanged, regionId, name)
      return
    }
    if (isUnnamed(change)) {
      // The key is unknown, so all loads of the region in this partition are cancelled.
      fillLeases.onRegionCleared(replica.partition, regionId)
      writeEffectHead(w, EffectKind.unchanged, regionId, name)
      return
    }
    if (kind === 'clear' || kind === 'restart') {
      if (kind === 'restart') sectionImport.arrivals.gaps++
      const isKept = kind === 'restart' && link.sites.onGap === 'keep'
      if (kind === 'restart' && !isKept)
        this.#parts.links.countEmptying(link, replica.partition, 'other-restart')
      if (!isKept && name.length === 0)
        sectionImport.arrivals.emptiedAtRecord.set(replica.partition, this.#parts.log.backlog.end)
      const effect = isKept ? EffectKind.unchanged : this.#parts.log.clearKind(replica.partition, regionId)
      writeEffectHead(w, effect, regionId, name)
      return
    }
    if (kind === 'tag') {
      const staleMs = Math.min(change.graceMs, TTL_MS_MAX)
      const sweptSequence = tagSweeps.sweptSequence(replica)
      writeInvalidation(
        w,
        EffectKind.tagInvalidated,
        undefined,
        regionId,
        name,
        nowMs,
        staleMs,
        sweptSequence,
      )
      return
    }
    const hash = engine.hashKey(regionId, name, 0, name.length)
    const entry = engine.find(replica.partition, regionId, hash, name, 0, name.length)
    const incoming = { change, note, entry, stamps }
    // Loads of the key are cancelled, because their values may predate the change.
    if (kind !== 'expiry' && this.#keepsRule('site-import-ends-loads'))
      fillLeases.onKeyWritten(replica.partition, hash)
    if (kind === 'dropped') sectionImport.arrivals.dropped++
    if (value !== undefined) this.#importValue(sectionImport, incoming, value)
    else if (kind === 'expiry') this.#importExpiry(sectionImport, incoming)
    else if (kind === 'stale' && entry !== NO_ENTRY && engine.graceMs(entry) > 0)
      this.#setExpiry(sectionImport, incoming, nowMs + engine.graceMs(entry), false)
    else this.#removeOrKeep(sectionImport, incoming, true)
  }

  /** Writes an effect that deletes the entry if `removes` is set, and otherwise one that changes nothing. */
  #removeOrKeep({ link }: SectionImport, { change, entry }: IncomingChange, removes: boolean): void {
    const kind = removes && entry !== NO_ENTRY ? EffectKind.deleted : EffectKind.unchanged
    writeEffectHead(this.#effects, kind, link.region.regionId, change.name)
  }

  #unseenChangesOf(sectionImport: SectionImport, change: SiteChange): UnseenChanges {
    sectionImport.unseen ??= new UnseenChanges(
      this.#describeScan(sectionImport.replica, sectionImport.link, sectionImport.origin, change),
      sectionImport.changes,
    )
    return sectionImport.unseen
  }

  #describeScan(replica: Replica, link: Link, origin: SiteMember, { seen }: SiteChange): Scan {
    const { log, links } = this.#parts
    const horizon = links.resolvedHorizon(replica, link, false)
    return { backlog: log.backlog, replica, link, horizon, origin: origin.id, seen }
  }

  /**
   * Imports an expiry. Shortening always applies, but extending only if the sender had seen all changes of the key
   * (X7).
   */
  #importExpiry(sectionImport: SectionImport, incoming: IncomingChange): void {
    const { change } = incoming
    const unseen = this.#unseenChangesOf(sectionImport, change)
    // Only in the mode `copy` do the sites hold the same value. In other modes, an extension concerns another value.
    const sitesShareValues = sectionImport.link.sites.mode === 'copy'
    const hasSeenAll =
      sitesShareValues &&
      !this.#isReservedForOtherRoles(sectionImport, incoming) &&
      unseen.isCompleteFor(change) &&
      unseen.of(change, []).length === 0
    this.#setExpiry(
      sectionImport,
      incoming,
      expiryOf(sectionImport, change),
      hasSeenAll || !this.#keepsRule('site-extends-seen-only'),
    )
  }

  /** Sets the expiry of a fresh entry (Infinity means never), or removes the entry if there is no memory for that. */
  #setExpiry(
    sectionImport: SectionImport,
    incoming: IncomingChange,
    endMs: number,
    mayExtend: boolean,
  ): void {
    const { engine } = this.#parts
    const { entry, change } = incoming
    const isFresh = entry !== NO_ENTRY && engine.freshness(entry, sectionImport.nowMs) === Freshness.fresh
    const applies = isFresh && (mayExtend || endMs < (engine.expiresAtMs(entry) || Number.POSITIVE_INFINITY))
    if (!applies || !this.#hasRoom(0)) {
      this.#removeOrKeep(sectionImport, incoming, applies)
      return
    }
    if (change.kind === 'expiry' && engine.recordsTtls && Number.isFinite(endMs))
      writeTtl(this.#effects, Math.min(change.graceMs, TTL_MS_MAX))
    writeEffectHead(this.#effects, EffectKind.expiry, sectionImport.link.region.regionId, change.name)
    this.#effects.float64(Number.isFinite(endMs) ? endMs : 0)
  }

  /** Imports a value, which is stored only if it wins against every change that it had not seen (X5, X6). */
  #importValue(sectionImport: SectionImport, incoming: IncomingChange, value: ChangedValue): void {
    const { engine, brokenRules } = this.#parts
    const { change, note, entry, stamps } = incoming
    const { link } = sectionImport
    const tags = tagsOf(value)
    const backlog = this.#unseenChangesOf(sectionImport, change)
    const isHistoryIncomplete = !backlog.isCompleteFor(change) && this.#keepsRule('site-unsure-drops')
    const isInvalidated =
      isOutdated(this.#parts, link, change.name, tags, stamps.ofOwn) &&
      this.#keepsRule('site-tags-bar-values')
    if (isHistoryIncomplete || isInvalidated || !this.#fits(sectionImport, change, value)) {
      this.#drop(sectionImport, incoming)
      return
    }
    const unseen = this.#keepsRule('site-reads-backlog') ? backlog.of(change, tags) : []
    const winsAgainst = (other: LoggedChange): boolean => beats(note, other.note, link, brokenRules)
    const currentWriter = entry === NO_ENTRY ? undefined : writerOf(unseen, link, engine.valueSequence(entry))
    const keepsCurrentValue = currentWriter !== undefined && !winsAgainst(currentWriter)
    const isStored = unseen.every(winsAgainst) && expiryOf(sectionImport, change) > sectionImport.nowMs
    if (isStored && this.#isReservedForOtherRoles(sectionImport, incoming)) {
      this.#drop(sectionImport, incoming)
      return
    }
    if (isStored) this.#store(sectionImport, incoming, value)
    else this.#removeOrKeep(sectionImport, incoming, !keepsCurrentValue)
    if (
      change.kind !== 'set' ||
      !(isStored || keepsCurrentValue) ||
      unseen.some((other) => isRemoval(other.note.kind))
    )
      return
    const localSet = unseen.findLast((other) => other.note.site === link.self.id && other.note.kind === 'set')
    // A conflict is reported only while the key has one of the two values. Otherwise a merge would replace a newer one.
    if (localSet !== undefined && (isStored || localSet === currentWriter))
      this.#reportConflict(sectionImport, incoming, value, localSet, isStored)
  }

  #drop(sectionImport: SectionImport, incoming: IncomingChange): void {
    sectionImport.arrivals.dropped++
    // A copy of an existing entry is not a new write, so dropping it leaves the local entry valid.
    this.#removeOrKeep(sectionImport, incoming, incoming.change.kind !== 'copy')
  }

  /** Whether the entry is reserved for roles that the caller lacks. An import must not replace or extend it (X14). */
  #isReservedForOtherRoles({ roles, nowMs }: SectionImport, { entry }: IncomingChange): boolean {
    return isReservedForOthers(this.#parts.engine, entry, roles, nowMs)
  }

  #fits({ link, staged }: SectionImport, { name }: SiteChange, value: ChangedValue): boolean {
    const { regions, limits, memory } = this.#parts
    const bytes = staged?.value.totalBytes ?? value.bytes.length
    return (
      name.length <= limits.keyBytesMax &&
      value.bytes.length <= INLINE_VALUE_BYTES_MAX &&
      bytes <= Math.min(limits.valueBytesMax, regions.budgetBytes(link.region.regionId) || bytes) &&
      memory.level !== 'full' &&
      this.#hasRoom(value.bytes.length)
    )
  }

  /** Whether the primary has memory for the batch so far plus `bytes`. A batch cannot be refused halfway. */
  #hasRoom(bytes: number): boolean {
    return hasRoomForBatch(this.#parts, this.#effects.length + bytes)
  }

  #store(sectionImport: SectionImport, { change, entry, stamps }: IncomingChange, value: ChangedValue): void {
    const { name, timeMs, graceMs } = change
    const { nowMs, staged } = sectionImport
    const endMs = expiryOf(sectionImport, change)
    const fields = {
      codec: value.codec,
      createdAtMs: Math.max(0, Math.min(nowMs, timeMs + sectionImport.offsetMs)),
      stamp: value.isOld ? 0 : Math.min(stamps.ofOthers, this.#parts.engine.invalidationStamps.highest),
      expiresAtMs: Number.isFinite(endMs) ? endMs : 0,
      ttlMs: 0,
      graceMs: Math.min(graceMs, TTL_MS_MAX),
      tagCount: value.tagCount,
      tags: value.tags,
      tagsStart: 0,
      tagsEnd: value.tags.length,
    }
    fields.ttlMs = importedTtlField(
      this.#parts.engine,
      change.kind,
      fields,
      entry,
      sectionImport.link.region.ttlMs,
    )
    const w = this.#effects
    sectionImport.batchUsesStagedValue = staged !== undefined
    writeSetStart(
      w,
      undefined,
      Number.NaN,
      sectionImport.link.region.regionId,
      name,
      0,
      name.length,
      fields,
      sectionImport.batchUsesStagedValue,
    )
    if (staged === undefined) w.blob(value.bytes)
    else w.uint32(staged.stageId)
  }

  /**
   * Handles two concurrent sets. Both sites count the conflict, but only the site with the lower name resolves it
   * (X10).
   */
  #reportConflict(
    sectionImport: SectionImport,
    { change, note, entry }: IncomingChange,
    value: ChangedValue,
    localSet: LoggedChange,
    isStored: boolean,
  ): void {
    const { engine, log, brokenRules } = this.#parts
    const { replica, link, origin } = sectionImport
    // The other site has emptied the partition since the local set, and a merge would bring the cleared value back.
    if (localSet.record < (sectionImport.arrivals.emptiedAtRecord.get(replica.partition) ?? 0)) return
    sectionImport.arrivals.conflicts++
    const resolvesHere = link.self.name < origin.name || !this.#keepsRule('site-one-resolver')
    if (!resolvesHere || !link.hasRoomForConflicts || localSet.record < log.backlog.first) return
    const localEffect = notedEffects(log.backlog, localSet.record).findLast(
      ({ effect, bytes }) =>
        effect.kind === EffectKind.set &&
        effect.regionId === link.region.regionId &&
        Buffer.compare(bytes.subarray(effect.keyStart, effect.keyEnd), change.name) === 0,
    )
    if (localEffect === undefined || localEffect.effect.staged) return
    const { codec, valueStart, valueEnd, tagCount, tagsStart, tagsEnd } = localEffect.effect
    const ownTags = tagCount > 0 ? localEffect.bytes.subarray(tagsStart, tagsEnd) : NO_BYTES
    const tags = [ownTags, value.tags].map((tagBytes) => new Uint8Array(tagBytes))
    const bytes = new Uint8Array(localEffect.bytes.subarray(valueStart, valueEnd))
    const ours = { site: link.self.name, timeMs: localSet.note.timeMs, codec, bytes }
    const theirs = {
      site: origin.name,
      timeMs: note.timeMs,
      codec: value.codec,
      bytes: new Uint8Array(value.bytes),
    }
    const [winner, loser] = beats(note, localSet.note, link, brokenRules) ? [theirs, ours] : [ours, theirs]
    const version = isStored
      ? { epoch: replica.partitionEpoch, sequence: replica.lastSequence + 1 }
      : { epoch: engine.versionEpoch(entry), sequence: engine.versionSequence(entry) }
    link.queueConflict({ key: new Uint8Array(change.name), version, winner, loser, tags })
  }
}

/** Finds the change that wrote the value stored at `valueSequence`, or that copied it to other sites afterwards. */
function writerOf(
  changes: readonly LoggedChange[],
  link: Link,
  valueSequence: number,
): LoggedChange | undefined {
  return changes.findLast(({ note, isStored, sequence }) =>
    note.kind === 'copy' && note.site === link.self.id
      ? sequence > valueSequence
      : isStored && sequence === valueSequence,
  )
}

/** Converts the expiry of a change to the clock of the partition. Returns Infinity if it never expires. */
function expiryOf({ nowMs, offsetMs }: SectionImport, { expiresAtMs }: SiteChange): number {
  if (expiresAtMs === 0) return Number.POSITIVE_INFINITY
  return Math.max(1, Math.min(expiresAtMs + offsetMs, nowMs + 2 * TTL_MS_MAX))
}
