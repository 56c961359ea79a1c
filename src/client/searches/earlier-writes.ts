/**
 * Makes an invalidation or a `clear` apply to the writes that its client made before it, even if nobody has awaited them (R158).
 *
 * The invalidation runs once, and at once. The order on the streams puts it behind most earlier writes. One that is held,
 * retried or uploaded, or that belongs to a long list, may be overtaken:
 *
 * - If the invalidation does not concern it, nothing waits. It is stored as older than the invalidation, for reads that name tags.
 * - If it is a plain `set` that is still unsent when the invalidation has taken effect, it is dropped. A deletion is sent in
 *   its place, which removes the value that the `set` would have replaced, and spares a newer one, unless that may be the
 *   client's own.
 * - Otherwise the invalidation waits for it, and then removes its entry by its version.
 */

import { CacheError, throwIfAborted, toCacheError } from '../../kernel/errors.ts'
import { Glob } from '../../kernel/glob.ts'
import type { Version } from '../../kernel/ids.ts'
import { keeps } from '../../kernel/rule-switch.ts'
import { within } from '../../kernel/sleep.ts'
import { BEFORE_ALL, RECORD_VERSION, writeBefore } from '../../wire/operations.ts'
import { Members } from '../calls/members.ts'
import { PORTION_MAX } from '../calls/portions.ts'
import { RegionCalls } from '../calls/region-calls.ts'
import { untilAborted } from '../calls/signals.ts'
import { KEY_BYTES_ROOM, type RegionHandle, storedKey } from '../calls/target.ts'
import { WriteCall } from '../calls/write-call.ts'
import { DeleteMutation } from '../operations/delete.ts'
import type { Entry } from '../operations/entry.ts'
import { readChecked } from '../operations/reads.ts'
import type { CallOptions } from '../options/client-options.ts'
import type { KeyReservation } from '../order/key-reservation.ts'
import type { LaterInvalidation, PendingWrite, StoredEntry } from '../order/pending-writes.ts'
import type { GivenMarks } from './given-marks.ts'

/** What is invalidated: entries with one of the tags, those whose stored key matches the pattern, or those with the prefix. */
export type Scope =
  | { readonly tags: ReadonlySet<string>; readonly leavesStale: boolean }
  | { readonly pattern: Uint8Array }
  | { readonly prefix: string }

const RACING_KEYS_MAX = 65_536

/** The version of an entry, or the value of a counter, whose writes return no version. */
type Stored = Version | number | 'unknown'

/** An earlier write that the invalidation concerns. */
interface Concerned {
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
  invalidate: () => Promise<GivenMarks | undefined>,
): Promise<number> {
  const { core } = calls
  const { writes, reservations } = core.order.of(calls.region)
  const isAlone = writes.all.length === 0 && reservations.length === 0
  const invalidation = isAlone ? undefined : new Invalidation(calls, scope)
  // The earlier writes may wait for the function of a store that is making this call.
  const mayWait = !core.ownWaits.mayBeWithinStore
  const lists = invalidation?.begin(core.features.get(invalidationsOfLists)) ?? []
  try {
    const marks = await invalidate()
    invalidation?.tookEffect(marks)
    return invalidation === undefined || !mayWait ? 0 : await invalidation.removeOvertaken(lists, options)
  } finally {
    invalidation?.end()
  }
}

class Invalidation implements LaterInvalidation {
  readonly scope: Scope
  hasTakenEffect = false
  readonly #calls: RegionCalls
  /** One of its tags. All get the same mark. */
  readonly #tag: string | undefined
  #marks: GivenMarks | undefined
  /** Undefined once the invalidation waits for no further write. */
  #concerned: Concerned[] | undefined = []
  #matcher: { readonly glob: Glob; readonly key: Uint8Array } | undefined

  constructor(calls: RegionCalls, scope: Scope) {
    this.#calls = calls
    this.scope = scope
    if ('tags' in scope && keeps(calls.core.brokenRules, 'overtaken-write-is-older')) [this.#tag] = scope.tags
  }

  markOrTag(partition: number): number | string | undefined {
    if (this.#tag === undefined) return undefined
    if (this.hasTakenEffect) return this.#marks?.of(partition)?.lowest
    return this.#concerned === undefined ? undefined : this.#tag
  }

  sparesFrom(partition: number): number | undefined {
    // A pattern or a prefix has removed the old value of the key by itself, so every entry is spared.
    return 'tags' in this.scope ? this.#marks?.of(partition)?.highest : 0
  }

  /** Looks at the pending writes, and at those that long calls submit from now on. @returns the lists of these calls */
  begin(ofLists: WeakMap<KeyReservation, ListInvalidations>): Members<unknown, unknown>[] {
    const { writes, reservations } = this.#calls.core.order.of(this.#calls.region)
    const byKey = new Map<string, PendingWrite>()
    for (const write of writes.all) {
      this.overtakes(write)
      for (const key of keysOf(write)) {
        const other = byKey.get(key)
        if (other !== undefined) other.sparesNothing = write.sparesNothing = true
        byKey.set(key, write)
      }
    }
    return reservations.flatMap((reservation) => {
      if (!reservation.list.isWrite || !(reservation.list instanceof Members)) return []
      const later = ofLists.get(reservation) ?? new ListInvalidations()
      ofLists.set(reservation, later)
      later.add(this, byKey.keys())
      reservation.submitted ??= (write) => later.overtake(write)
      return [reservation.list]
    })
  }

  /** The write was made before this invalidation. */
  overtakes(write: PendingWrite): void {
    if (write.entries.length === 0) return
    if ('tags' in this.scope) write.overtakenBy ??= this
    const entries = write.entries.filter((entry) => this.#concerns(entry))
    if (entries.length === 0) return
    write.concernedBy ??= []
    write.concernedBy.push(this)
    // A member of a list that is dropped need not be waited for.
    if (this.hasTakenEffect && write.isDroppable) return
    const concerned = { write, entries, attemptsBefore: write.attempts }
    if (this.#concerned !== undefined) this.#concerned.push(concerned)
    // An iterator has yielded it after the call has ended, so nobody can be told of a failure.
    else if (this.hasTakenEffect) this.#remove(concerned).catch(() => {})
  }

  tookEffect(marks: GivenMarks | undefined): void {
    this.hasTakenEffect = true
    this.#marks = marks
  }

  async removeOvertaken(
    lists: readonly Members<unknown, unknown>[],
    options: CallOptions | undefined,
  ): Promise<number> {
    const { core } = this.#calls
    const signal = options?.signal
    const wait = <T>(end: Promise<T>): Promise<T> => {
      throwIfAborted(signal)
      return signal === undefined ? end : untilAborted(end, signal, core.signals)
    }
    let removed = 0
    for (const list of lists) await wait(list.submitUndroppable((entry) => this.#concerns(entry)))
    const concerned = this.#concerned ?? []
    this.end()
    for (let from = 0; from < concerned.length; from += PORTION_MAX) {
      const removals = concerned.slice(from, from + PORTION_MAX).map((one) => this.#remove(one, options))
      for (const count of await wait(Promise.all(removals))) removed += count
    }
    return removed
  }

  /** Whether it waits for the answers of the nodes. */
  get isUnanswered(): boolean {
    return !this.hasTakenEffect && this.#concerned !== undefined
  }

  end(): void {
    this.#concerned = undefined
  }

  #concerns({ region, key, tags }: StoredEntry): boolean {
    const { scope } = this
    if ('tags' in scope) return tags.some((tag) => scope.tags.has(tag))
    if ('prefix' in scope) return (region.prefix + key).startsWith(scope.prefix)
    this.#matcher ??= { glob: new Glob(scope.pattern), key: new Uint8Array(KEY_BYTES_ROOM) }
    try {
      return this.#matcher.glob.matches(this.#matcher.key, 0, storedKey(region, key, this.#matcher.key, 0))
    } catch {
      // A write with an invalid key stores nothing.
      return false
    }
  }

  async #remove({ write, entries, attemptsBefore }: Concerned, options?: CallOptions): Promise<number> {
    await write.until('hasEnded')
    const { outcome } = write
    const isUnknown = outcome instanceof CacheError && outcome.outcome === 'unknown'
    if (isUnknown) await this.#awaitAttempts(write, options)
    else if (outcome instanceof Error || write.droppedBy !== undefined || !write.isLate(attemptsBefore))
      return 0
    let removed = 0
    for (const entry of entries) {
      const stored = isUnknown ? 'unknown' : storedBy(outcome, entry)
      if (stored !== undefined && (await this.#removeEntry(entry, stored, options))) removed++
    }
    return removed
  }

  /** @throws CacheError OUTCOME_UNKNOWN if a node may still receive the write after the timeout of the invalidation */
  async #awaitAttempts(write: PendingWrite, options: CallOptions | undefined): Promise<void> {
    const { core } = this.#calls
    const text =
      'the entries were removed, but a write of this client that was not confirmed may still arrive: repeat the call'
    core.pending.hold()
    await within(core.scheduler, core.timeoutMs(options), write.until('isOver'), () =>
      Promise.reject(new CacheError('OUTCOME_UNKNOWN', text)),
    ).finally(() => core.pending.release())
  }

  /** Without a version, it reads the entry first, and spares one that the write can't have stored. */
  async #removeEntry(entry: StoredEntry, stored: Stored, options: CallOptions | undefined): Promise<boolean> {
    const { region, key } = entry
    const calls = this.#callsOf(region)
    const { core, defaults } = calls
    const own = { timeout: core.timeoutMs(options), ...(options?.signal && { signal: options.signal }) }
    const remove = async (valueVersion: Version | undefined): Promise<boolean> => {
      const deletion = new Removal(undefined, defaults)
      if ('tags' in this.scope && this.scope.leavesStale) deletion.setMode('stale')
      if (valueVersion !== undefined) deletion.setCondition({ valueVersion })
      const call = new WriteCall(core, region, key, deletion, core.deadline(own), 'delete')
      return (await calls.send(call, own)) === true
    }
    try {
      if (typeof stored === 'object') return await remove(stored)
      if (stored === 'unknown' && !('tags' in this.scope)) return await remove(undefined)
      const read = readChecked(calls, 'getEntry', key, { ...own, read: 'linearizable' })
      const found = (await read) as Entry<unknown> | undefined
      if (found === undefined || !this.#concerns({ region, key, tags: found.tags })) return false
      return (stored === 'unknown' || found.value === stored) && (await remove(found.valueVersion))
    } catch (error) {
      // A caller that may not read can't tell the entries apart.
      if (toCacheError(error).code === 'PERMISSION_DENIED') return remove(undefined)
      throw error
    }
  }

  #callsOf(region: RegionHandle): RegionCalls {
    return region === this.#calls.region ? this.#calls : new RegionCalls(this.#calls.core, region)
  }
}

/** The invalidations that were made while a long call was running. They are indexed, because there may be thousands. */
class ListInvalidations {
  #firstOfTags: Invalidation | undefined
  readonly #byTag = new Map<string, Invalidation[]>()
  readonly #ofPatterns: Invalidation[] = []
  readonly #unanswered: Invalidation[] = []
  /** Keys whose entries may be newer than an invalidation, although they are the client's own. Undefined: any key. */
  #racing: Set<string> | undefined = new Set()

  /** @param pendingKeys those of the client's pending writes */
  add(invalidation: Invalidation, pendingKeys: Iterable<string>): void {
    this.#unanswered.push(invalidation)
    this.#noteRacing(pendingKeys)
    const { scope } = invalidation
    if (!('tags' in scope)) {
      this.#ofPatterns.push(invalidation)
      return
    }
    this.#firstOfTags ??= invalidation
    for (const tag of scope.tags) {
      const ofTag = this.#byTag.get(tag)
      if (ofTag === undefined) this.#byTag.set(tag, [invalidation])
      else ofTag.push(invalidation)
    }
  }

  /** The call has submitted this write, which was made before all of them. */
  overtake(write: PendingWrite): void {
    const keys = keysOf(write)
    write.sparesNothing = keys.some((key) => this.#racing?.has(key) ?? true)
    while (this.#unanswered.at(-1)?.isUnanswered === false) this.#unanswered.pop()
    if (this.#unanswered.length > 0 || (this.#ofPatterns.length > 0 && !write.isDroppable))
      this.#noteRacing(keys)
    const tags = write.entries.flatMap((entry) => entry.tags)
    if (write.entries.length > 0 && this.#firstOfTags !== undefined) write.overtakenBy = this.#firstOfTags
    for (const candidates of [this.#ofPatterns, ...tags.map((tag) => this.#byTag.get(tag) ?? [])])
      for (const invalidation of candidates) {
        invalidation.overtakes(write)
        if (write.isDroppable && write.concernedBy?.at(-1)?.hasTakenEffect === true) return
      }
  }

  #noteRacing(keys: Iterable<string>): void {
    for (const key of keys) this.#racing?.add(key)
    if ((this.#racing?.size ?? 0) > RACING_KEYS_MAX) this.#racing = undefined
  }
}

function keysOf(write: PendingWrite): string[] {
  return write.entries.map(({ region, key }) => region.prefix + key)
}

/** Removes the entry of an overtaken write. With its prefix, it needs no other permission than that write did. */
class Removal extends DeleteMutation {
  override encode(...parts: Parameters<DeleteMutation['encode']>): void {
    const [w, , , , , , link] = parts
    if (link.streamVersion >= RECORD_VERSION) writeBefore(w, BEFORE_ALL)
    super.encode(...parts)
  }
}

/** What a successful write has stored. Undefined: nothing. */
function storedBy(outcome: unknown, { member }: StoredEntry): Stored | undefined {
  if (outcome === undefined || outcome === false) return undefined
  const told = outcome as { ok?: boolean; version?: Version; results?: readonly unknown[] }
  if (told.ok === false) return undefined
  const result = member === undefined ? (told.version ?? outcome) : told.results?.[member]
  if (typeof result === 'number') return result
  const { sequence, value, created } = Object(result)
  if (sequence !== undefined) return result as Version
  return created !== undefined && typeof value === 'number' ? value : 'unknown'
}
