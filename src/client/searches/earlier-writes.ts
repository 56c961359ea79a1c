/**
 * Makes an invalidation or a `clear` apply to the writes that its client made before it, even if nobody has awaited
 * them (R158).
 *
 * Most earlier writes reach their node before the invalidation, because streams keep their order. Two kinds are awaited
 * first: updates, whose result depends on the entry that they find, and counters and rate limits, which return no
 * version by which to remove the entry afterwards. But the invalidation may overtake any other write that waits in the
 * client, is retried or uploaded, or belongs to a long call (a list that is sent in portions):
 *
 * - If the invalidation does not apply to the write, nothing waits. The entry is stored as older than the invalidation,
 *   which matters to reads that name tags.
 * - If the write is a plain `set` that is still unsent when the invalidation has taken effect, it is dropped. A
 *   deletion is sent in its place, which removes the value that the `set` would have replaced, and spares a newer one
 *   of another client.
 * - Otherwise the invalidation waits for the write, and then removes its entry by its version. If the answer is lost,
 *   and the key has an entry that could also be another client's, the invalidation fails.
 */

import { CacheError, quoteKey, throwIfAborted, toCacheError } from '../../kernel/errors.ts'
import { escapeGlob } from '../../kernel/glob/escape-glob.ts'
import { Glob } from '../../kernel/glob/glob.ts'
import { GlobIndex } from '../../kernel/glob/glob-index.ts'
import type { Version } from '../../kernel/ids.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import { within } from '../../kernel/timing/sleep.ts'
import { writeBefore } from '../../wire/operations.ts'
import { Members } from '../calls/members.ts'
import type { WriteDefaults } from '../calls/mutation.ts'
import { PORTION_MAX } from '../calls/portions.ts'
import { RegionCalls } from '../calls/region-calls.ts'
import { untilAborted } from '../calls/signals.ts'
import { KEY_BUFFER_BYTES, type RegionHandle, writeStoredKey } from '../calls/target.ts'
import { sendWrite } from '../calls/write-call.ts'
import { DeleteMutation } from '../operations/delete.ts'
import type { Entry } from '../operations/entry.ts'
import { readChecked } from '../operations/reads.ts'
import type { CallOptions } from '../options/client-options.ts'
import type { KeyReservation } from '../order/key-reservation.ts'
import { LateEntries } from '../order/late-entries.ts'
import type { LaterInvalidation, PendingWrite, StoredEntry } from '../order/pending-writes.ts'
import type { InvalidationStamps } from '../tags/given-stamps.ts'

/**
 * What is invalidated: entries with one of the tags, those whose stored key matches the pattern, or those with the
 * prefix.
 */
export type Scope =
  | { readonly tags: ReadonlySet<string>; readonly leavesStale: boolean }
  | { readonly pattern: Uint8Array }
  | { readonly prefix: string }

/**
 * The most invalidated tags and patterns that are remembered during an `mset` from an iterator, which may never end.
 */
const REMEMBERED_SCOPES_MAX = 16_384

type LongCallList = Members<unknown, unknown>

/** An earlier write that the invalidation concerns. */
interface AffectedWrite {
  readonly write: PendingWrite
  readonly entries: readonly StoredEntry[]
  readonly attemptsBefore: number
}

/** The invalidations that were made during each long call of a client. */
function invalidationsOfLists(): WeakMap<KeyReservation, ListInvalidations> {
  return new WeakMap()
}

/**
 * @param invalidate sends the invalidation itself
 * @returns how many entries of overtaken writes were removed afterwards
 */
export async function invalidateAfterWrites(
  calls: RegionCalls,
  scope: Scope,
  options: CallOptions | undefined,
  invalidate: () => Promise<InvalidationStamps | undefined>,
): Promise<number> {
  const { core } = calls
  const { writes, reservations, laterChanges } = core.order.of(calls.region)
  if (!('tags' in scope))
    for (const changes of laterChanges)
      changes.addPattern('pattern' in scope ? scope.pattern : patternOfPrefix(scope.prefix))
  const hasNoEarlierWrites = writes.all.length === 0 && reservations.length === 0
  const invalidation = hasNoEarlierWrites ? undefined : new Invalidation(calls, scope)
  // The caller may be inside the write function of a backing store. Earlier writes may be waiting for that function, so
  // waiting for them could deadlock. Updates never wait for a store.
  const mayWait = !core.ownWaits.mayBeWithinStore
  const lists = invalidation?.begin(core.features.get(invalidationsOfLists)) ?? []
  try {
    const awaitedWrites = [
      ...(invalidation?.updateCompletions() ?? []),
      ...((mayWait ? invalidation?.versionlessCompletions(lists) : undefined) ?? []),
    ]
    // With nothing to wait for, the invalidation is sent synchronously and stays ahead of later calls.
    if (awaitedWrites.length > 0) await invalidation?.waitBehind(awaitedWrites, options)
    const invalidationStamps = await invalidate()
    invalidation?.markEffective(invalidationStamps)
    return invalidation === undefined || !mayWait ? 0 : await invalidation.removeOvertaken(lists, options)
  } finally {
    invalidation?.end()
  }
}

class Invalidation implements LaterInvalidation {
  readonly scope: Scope
  hasTakenEffect = false
  readonly #calls: RegionCalls
  /** Any one of the invalidated tags. It can stand for all, because they get the same invalidation stamp. */
  readonly #tag: string | undefined
  #hasWarned = false
  /** Whether the invalidation is still unsent, because it waits for earlier writes. */
  #isWaiting = false
  #invalidationStamps: InvalidationStamps | undefined
  /** The earlier writes to wait for. It is undefined once the invalidation accepts no further writes. */
  #affectedWrites: AffectedWrite[] | undefined = []
  #matcher: { readonly glob: Glob; readonly key: Uint8Array } | undefined

  constructor(calls: RegionCalls, scope: Scope) {
    this.#calls = calls
    this.scope = scope
    if ('tags' in scope && isRuleEnabled(calls.core.brokenRules, 'overtaken-write-is-older'))
      [this.#tag] = scope.tags
  }

  stampOrTag(partition: number): number | string | undefined {
    // Before the invalidation is sent, a node would take the tag for an earlier invalidation.
    if (this.#tag === undefined || this.#isWaiting) return undefined
    if (this.hasTakenEffect) return this.#invalidationStamps?.of(partition)?.lowest
    return this.#affectedWrites === undefined ? undefined : this.#tag
  }

  lowestSparedStamp(partition: number): number | undefined {
    // A dropped `set` is sent as a deletion, which spares entries from the returned write stamp on. An invalidation by
    // pattern or prefix has already deleted the key's old value, so return 0, which spares every entry.
    return 'tags' in this.scope ? this.#invalidationStamps?.of(partition)?.highest : 0
  }

  /**
   * Registers the region's pending writes as earlier than this invalidation. Writes that running long calls (calls that
   * send their keys in portions, such as a large `mset`) submit later are registered too.
   * @returns the key lists of those long calls
   */
  begin(byReservation: WeakMap<KeyReservation, ListInvalidations>): LongCallList[] {
    const { writes, reservations } = this.#calls.core.order.of(this.#calls.region)
    for (const write of writes.all) this.addEarlierWrite(write)
    LateEntries.assign(writes.all)
    return reservations.flatMap((reservation) => {
      const { list } = reservation
      if (!list.isWrite || !(list instanceof Members) || !list.mayStore) return []
      const listInvalidations = byReservation.get(reservation) ?? new ListInvalidations(list)
      byReservation.set(reservation, listInvalidations)
      listInvalidations.add(this, writes.all)
      reservation.onWriteSubmitted ??= (write) => listInvalidations.applyTo(write)
      return [list]
    })
  }

  /** Registers a write that was called before this invalidation and may take effect after it. */
  addEarlierWrite(write: PendingWrite): void {
    if (write.entries.length === 0) return
    if ('tags' in this.scope) write.overtakenBy ??= this
    const entries = write.entries.filter((entry) => this.#appliesTo(entry))
    if (entries.length === 0) return
    write.matchingInvalidations ??= []
    write.matchingInvalidations.push(this)
    // The write will be sent as a deletion, so there is nothing to wait for.
    if (this.hasTakenEffect && write.isDroppable) return
    const affected = { write, entries, attemptsBefore: write.attempts }
    if (this.#affectedWrites !== undefined) this.#affectedWrites.push(affected)
    else if (this.hasTakenEffect) this.#removeAll([affected]).catch((error) => this.#warn(entries, error))
  }

  /**
   * Returns a promise for each earlier update that this invalidation may concern. An invalidation of tags may concern
   * every update of the region, because the client does not know the tags of an entry before it has read it.
   */
  updateCompletions(): Promise<void>[] {
    const isAwaited = (entry: StoredEntry): boolean =>
      entry.isUpdate === true && ('tags' in this.scope || this.#appliesTo(entry))
    const { writes } = this.#calls.core.order.of(this.#calls.region)
    return writes.all
      .filter((write) => !write.hasEnded && write.entries.some(isAwaited))
      .map((write) => write.until('hasEnded'))
  }

  /** Returns promises for the earlier writes to the counters and rate limits that this invalidation matches. */
  versionlessCompletions(lists: readonly LongCallList[]): Promise<unknown>[] {
    // Counters and rate limits carry no tags.
    if ('tags' in this.scope) return []
    const isAwaited = (entry: StoredEntry): boolean => entry.isVersionless === true && this.#appliesTo(entry)
    const completions = lists.flatMap((list) => list.submitUndroppable(this.scope, isAwaited) ?? [])
    for (const { write, entries } of this.#affectedWrites ?? [])
      if (entries.some(isAwaited)) completions.push(write.until('hasEnded'))
    return completions
  }

  /** Waits for earlier writes, each of which ends by its own deadline, and forgets all that cannot be overtaken now. */
  async waitBehind(
    completions: readonly Promise<unknown>[],
    options: CallOptions | undefined,
  ): Promise<void> {
    this.#isWaiting = true
    await this.#awaitOrAbort(Promise.all(completions), options)
    this.#isWaiting = false
    this.#affectedWrites = this.#affectedWrites?.filter(
      ({ write }) => !write.hasEnded || (write.isOutcomeUnknown && !write.isOver),
    )
  }

  markEffective(invalidationStamps: InvalidationStamps | undefined): void {
    this.hasTakenEffect = true
    this.#invalidationStamps = invalidationStamps
  }

  async removeOvertaken(lists: readonly LongCallList[], options: CallOptions | undefined): Promise<number> {
    const completions = lists.flatMap(
      (list) => list.submitUndroppable(this.scope, (entry) => this.#appliesTo(entry)) ?? [],
    )
    if (lists.length > 0) await this.#awaitOrAbort(Promise.all(completions), options)
    const affected = this.#affectedWrites ?? []
    this.end()
    return this.#removeAll(affected, options)
  }

  /** Whether the invalidation still waits for the answers of the nodes. */
  get isUnanswered(): boolean {
    return !this.hasTakenEffect && this.#affectedWrites !== undefined
  }

  end(): void {
    this.#affectedWrites = undefined
  }

  #appliesTo({ region, key, tags }: StoredEntry): boolean {
    const { scope } = this
    if ('tags' in scope) return tags.some((tag) => scope.tags.has(tag))
    if ('prefix' in scope) return (region.prefix + key).startsWith(scope.prefix)
    this.#matcher ??= { glob: new Glob(scope.pattern), key: new Uint8Array(KEY_BUFFER_BYTES) }
    try {
      return this.#matcher.glob.matches(
        this.#matcher.key,
        0,
        writeStoredKey(region, key, this.#matcher.key, 0),
      )
    } catch {
      // A write with an invalid key stores nothing.
      return false
    }
  }

  #awaitOrAbort<T>(end: Promise<T>, options: CallOptions | undefined): Promise<T> {
    const signal = options?.signal
    // The signal also rejects `end`. Nobody will await it, so it must not become an unhandled rejection.
    if (signal?.aborted === true) end.catch(() => {})
    throwIfAborted(signal)
    return signal === undefined ? end : untilAborted(end, signal, this.#calls.core.signals)
  }

  async #removeAll(affected: readonly AffectedWrite[], options?: CallOptions): Promise<number> {
    const uncertainEntries: StoredEntry[] = []
    let removedCount = 0
    const remove = async ({ write, entries, attemptsBefore }: AffectedWrite): Promise<void> => {
      await write.until('hasEnded')
      if (write.isOutcomeUnknown) await this.#awaitAttempts(write, options)
      for (const entry of write.mayBeOvertaken(attemptsBefore) ? entries : []) {
        const storedVersion = write.storedVersionOf(entry)
        if (storedVersion === 'unknown') uncertainEntries.push(entry)
        else if (storedVersion !== undefined && (await this.#removeEntry(entry, storedVersion, options)))
          removedCount++
      }
    }
    const inPortions = async <T>(
      items: readonly T[],
      handleItem: (item: T) => Promise<void>,
    ): Promise<void> => {
      for (let from = 0; from < items.length; from += PORTION_MAX)
        await this.#awaitOrAbort(Promise.all(items.slice(from, from + PORTION_MAX).map(handleItem)), options)
    }
    await inPortions(affected, remove)
    await inPortions(uncertainEntries, (entry) => this.#expectRemoved(entry, options))
    return removedCount
  }

  /** @throws CacheError OUTCOME_UNKNOWN if a node may still receive the write after the timeout of the invalidation */
  async #awaitAttempts(write: PendingWrite, options: CallOptions | undefined): Promise<void> {
    const { core } = this.#calls
    const text =
      'the entries were removed, but a write of this client that was not confirmed may still arrive: repeat the call'
    core.pending.hold()
    await within(core.applicationWaits, core.timeoutMs(options), write.until('isOver'), () =>
      Promise.reject(new CacheError('OUTCOME_UNKNOWN', text)),
    ).finally(() => core.pending.release())
  }

  async #removeEntry(
    entry: StoredEntry,
    valueVersion: Version,
    options: CallOptions | undefined,
  ): Promise<boolean> {
    const { region, key } = entry
    const calls = this.#callsOf(region)
    const deletion = new OvertakenEntryDeletion(calls.defaults, valueVersion)
    if ('tags' in this.scope && this.scope.leavesStale) deletion.setMode('stale')
    return (await sendWrite(calls, 'delete', key, deletion, options)) === true
  }

  /** @throws CacheError OUTCOME_UNKNOWN if the key has an entry that a write without an answer may have stored */
  async #expectRemoved({ region, key }: StoredEntry, options?: CallOptions): Promise<void> {
    const readOptions = {
      timeout: this.#calls.core.timeoutMs(options),
      ...(options?.signal && { signal: options.signal }),
    }
    try {
      const read = readChecked(this.#callsOf(region), 'getEntry', key, {
        ...readOptions,
        read: 'linearizable',
      })
      const currentEntry = (await read) as Entry<unknown> | undefined
      if (currentEntry === undefined || !this.#appliesTo({ region, key, tags: currentEntry.tags })) return
    } catch (error) {
      if (toCacheError(error).code !== 'PERMISSION_DENIED') throw error
    }
    const text = `the entries were removed, but a write of this client that was not confirmed may have stored ${quoteKey(key)} afterwards: repeat the call`
    throw new CacheError('OUTCOME_UNKNOWN', text, { key })
  }

  /**
   * Warns that entries could not be removed. An iterator yielded them after the invalidation had resolved, so no call
   * can report the failure.
   */
  #warn(entries: readonly StoredEntry[], error: unknown): void {
    if (this.#hasWarned) return
    this.#hasWarned = true
    process.emitWarning(
      `mset has stored ${entries.map(({ key }) => quoteKey(key))} after an invalidation, which could not remove it (${toCacheError(error).message}): repeat the invalidation`,
      'CacheWarning',
    )
  }

  #callsOf(region: RegionHandle): RegionCalls {
    return region === this.#calls.region ? this.#calls : new RegionCalls(this.#calls.core, region)
  }
}

/** The invalidations that were made while a long call was running. They are indexed, because there may be thousands. */
class ListInvalidations {
  #firstTagInvalidation: Invalidation | undefined
  readonly #byTag = new Map<string, Invalidation[]>()
  readonly #byPattern = new GlobIndex<Invalidation>()
  readonly #storedKey = new Uint8Array(KEY_BUFFER_BYTES)
  readonly #unansweredInvalidations: Invalidation[] = []
  readonly #lateEntries = new LateEntries()
  readonly #list: LongCallList
  /** For each scope, the first invalidation that has not failed. It is used only if the list is an iterator. */
  readonly #byScope = new Map<string, Invalidation>()
  #rememberedCount = 0

  constructor(list: LongCallList) {
    this.#list = list
  }

  add(invalidation: Invalidation, pending: readonly PendingWrite[]): void {
    const { scope } = invalidation
    if (this.#list.length === 0 && !this.#remember(invalidation)) return
    this.#unansweredInvalidations.push(invalidation)
    for (const write of pending) this.#lateEntries.watch(write)
    if (!('tags' in scope)) {
      this.#byPattern.add('pattern' in scope ? scope.pattern : patternOfPrefix(scope.prefix), invalidation)
      return
    }
    this.#firstTagInvalidation ??= invalidation
    for (const tag of scope.tags) {
      const tagInvalidations = this.#byTag.get(tag)
      if (tagInvalidations === undefined) this.#byTag.set(tag, [invalidation])
      else tagInvalidations.push(invalidation)
    }
  }

  /**
   * Applies the recorded invalidations to a write just submitted by the long call (a call that sends its keys in
   * portions). The write counts as earlier than all these invalidations, because the long call was made first.
   */
  applyTo(write: PendingWrite): void {
    write.lateEntries = this.#lateEntries
    while (this.#unansweredInvalidations.at(-1)?.isUnanswered === false) this.#unansweredInvalidations.pop()
    if (this.#unansweredInvalidations.length > 0 || (!this.#byPattern.isEmpty && !write.isDroppable))
      this.#lateEntries.watch(write)
    const tags = write.entries.flatMap((entry) => entry.tags)
    if (write.entries.length > 0 && this.#firstTagInvalidation !== undefined)
      write.overtakenBy = this.#firstTagInvalidation
    for (const candidates of [
      ...this.#patternsMatching(write),
      ...tags.map((tag) => this.#byTag.get(tag) ?? []),
    ])
      for (const invalidation of candidates) {
        invalidation.addEarlierWrite(write)
        if (write.isDroppable && write.matchingInvalidations?.at(-1)?.hasTakenEffect === true) return
      }
  }

  #patternsMatching({ entries }: PendingWrite): Iterable<readonly Invalidation[]> {
    if (this.#byPattern.isEmpty) return []
    const matches = entries.flatMap(({ region, key }) => {
      try {
        return this.#byPattern.matching(this.#storedKey, writeStoredKey(region, key, this.#storedKey))
      } catch {
        // A write with an invalid key stores nothing.
        return []
      }
    })
    return entries.length > 1 ? new Set(matches) : matches
  }

  /**
   * Returns false for a repeated invalidation, which changes nothing for the entries that the iterator yields later.
   * Counts any other invalidation, and fails the long call if there are too many.
   */
  #remember(invalidation: Invalidation): boolean {
    const { scope } = invalidation
    const scopeKey = JSON.stringify('tags' in scope ? [scope.leavesStale, ...scope.tags] : scope)
    if (this.#byScope.get(scopeKey)?.hasTakenEffect === true) return false
    if (this.#byScope.get(scopeKey)?.isUnanswered !== true) this.#byScope.set(scopeKey, invalidation)
    this.#rememberedCount += 'tags' in scope ? scope.tags.size : 1
    if (this.#rememberedCount > REMEMBERED_SCOPES_MAX) {
      const text = `this client has invalidated over ${REMEMBERED_SCOPES_MAX} tags or patterns during one mset from an iterator: split the entries over several calls`
      this.#list.fail(new CacheError('OVERLOADED', text))
    }
    return true
  }
}

function patternOfPrefix(prefix: string): Uint8Array {
  return Buffer.from(`${escapeGlob(prefix)}*`)
}

/**
 * Removes the entry of an overtaken write. The BEFORE prefix (`writeBefore`) lets the node accept this deletion with no
 * other permission than the write needed.
 */
class OvertakenEntryDeletion extends DeleteMutation {
  readonly #valueVersion: Version

  constructor(defaults: WriteDefaults, valueVersion: Version) {
    super(undefined, defaults)
    this.#valueVersion = valueVersion
  }

  override encode(...parts: Parameters<DeleteMutation['encode']>): void {
    const [w] = parts
    // The prefix with stamp 0 spares every entry except the version in the condition.
    writeBefore(w, 0)
    this.setCondition({ valueVersion: this.#valueVersion })
    super.encode(...parts)
  }
}
