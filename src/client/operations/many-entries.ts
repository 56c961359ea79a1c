/**
 * Implements `mset`. A long list would hold up other calls, so the entries are sent in portions, and each entry
 * succeeds or fails separately. If a later call needs one of the keys, that entry is sent early, ahead of its portion.
 */

import { CacheError, type ErrorCode, invalidArgument, toCacheError } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import { isOptionsObject, isPromise } from '../../kernel/option-checks.ts'
import { nextTurn } from '../../kernel/timing/sleep.ts'
import { ManyWritesItem } from '../calls/many-writes.ts'
import { Members } from '../calls/members.ts'
import type { Mutation, WriteOutcome } from '../calls/mutation.ts'
import { PORTION_MAX, type Portion, sendInPortions } from '../calls/portions.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { WriteCall } from '../calls/write-call.ts'
import { mergeOptions } from '../options/call-options.ts'
import type { SetOptions } from '../options/client-options.ts'
import { writeItems } from './many-keys.ts'
import { MsetResults } from './mset-results.ts'
import { type SetMutation, setMutation } from './set.ts'

/** `[key, value, options]` */
export type EntryTuple = readonly [string, unknown, SetOptions?]

/** The outcomes of some entries. It never rejects. */
type PendingOutcomes = Promise<readonly Pick<ManyWritesItem, 'key' | 'outcome'>[]>

/** A portion ends once its encoded values reach this size. */
const PORTION_BYTES = 256 * 1024

/** Errors that concern a single entry. After any other error, the remaining entries are not sent. */
const ENTRY_ERRORS: ReadonlySet<ErrorCode> = new Set([
  'INVALID_ARGUMENT',
  'KEY_TOO_LARGE',
  'VALUE_TOO_LARGE',
  'SERIALIZATION',
  'CONDITION_FAILED',
])

export async function setMany(
  calls: RegionCalls,
  entries: Readonly<Record<string, unknown>> | Iterable<EntryTuple>,
  options: SetOptions | undefined,
): Promise<Map<string, Version>> {
  const call = new SetManyCall(calls, listOfEntries(entries), options)
  const completion = call.run()
  call.entries.reserve(completion)
  await completion
  return call.results.versions()
}

class SetManyCall {
  readonly results = new MsetResults()
  readonly entries: Members<EntryTuple, PendingOutcomes>
  readonly #calls: RegionCalls
  readonly #options: SetOptions | undefined
  /** The first error that is not in ENTRY_ERRORS. Once it is set, nothing more is sent. */
  #stopReason: CacheError | undefined
  /**
   * Resolves when the previous portion has ended. Outcomes are recorded in order, so that a key's last write counts.
   */
  #previousPortion: Promise<unknown> = Promise.resolve()

  constructor(calls: RegionCalls, list: Iterable<EntryTuple>, options: SetOptions | undefined) {
    this.#calls = calls
    this.#options = options
    this.entries = new Members<EntryTuple, PendingOutcomes>(calls, list, {
      isWrite: true,
      keyOf: keyOfEntry,
      check: checkEntry,
      sendEarly: (entry) => this.#writeOne(entry),
      undroppableTags: ([, , entryOptions]) =>
        entryOptions?.when === undefined ? undefined : (entryOptions.tags ?? options?.tags ?? []),
    })
  }

  async run(): Promise<void> {
    try {
      const pendingCheck = this.entries.checkAll(this.#calls.core.scheduler)
      if (pendingCheck !== undefined) await pendingCheck
      await sendInPortions(
        this.#calls.portionLimits(this.#options),
        (countMax) => this.#sendNextPortion(countMax),
        false,
      )
    } catch (error) {
      const reason = this.#stopReason === undefined ? toCacheError(error) : notSentError(this.#stopReason)
      if (this.#stopReason === undefined && reason.code !== 'OVERLOADED') {
        await this.entries.close()
        throw this.results.interruptedBy(error)
      }
      await this.#failUnsentEntries(reason)
    }
  }

  async #sendNextPortion(countMax: number): Promise<Portion | undefined> {
    // The writes keep the order of the entries, because a key may occur twice.
    const writes: PendingOutcomes[] = []
    const items: ManyWritesItem[] = []
    let count = 0
    let bytes = 0
    const pendingTake = this.entries.take(([key, value, entryOptions], earlyWrite) => {
      this.results.reserve(key)
      count++
      try {
        const mutationOrWrite = earlyWrite ?? this.#mutationOf(key, value, entryOptions)
        if (mutationOrWrite instanceof Promise)
          writes.push(this.#writeSmall(items.splice(0)), mutationOrWrite)
        else {
          bytes += mutationOrWrite.value?.length ?? 0
          if (mutationOrWrite.upload === undefined) items.push(new ManyWritesItem(key, mutationOrWrite))
          else writes.push(this.#writeSmall(items.splice(0)), this.#writeLarge(key, mutationOrWrite))
        }
      } catch (error) {
        const outcome = toCacheError(error)
        this.#stopIfGeneral(outcome)
        writes.push(this.#writeSmall(items.splice(0)), Promise.resolve([{ key, outcome }]))
      }
      return count < countMax && bytes < PORTION_BYTES
    })
    if (pendingTake !== undefined) await pendingTake
    if (count === 0) return undefined
    const end = this.#recordPortion([...writes, this.#writeSmall(items)], this.#previousPortion)
    this.#previousPortion = end.catch(() => {})
    return { count, isLast: count < countMax && bytes < PORTION_BYTES, end }
  }

  #mutationOf(key: string, value: unknown, uncheckedOptions: SetOptions | undefined): SetMutation {
    const { core, region, defaults } = this.#calls
    const entryOptions = core.options.check('an entry of mset', uncheckedOptions)
    const options =
      entryOptions === undefined ? this.#options : mergeOptions('mset', this.#options, entryOptions)
    return setMutation(core, region, key, value, options, defaults)
  }

  async #writeOne([key, value, entryOptions]: EntryTuple): PendingOutcomes {
    try {
      const mutation = this.#mutationOf(key, value, entryOptions)
      if (mutation.upload !== undefined) return await this.#writeLarge(key, mutation)
      return await this.#writeSmall([new ManyWritesItem(key, mutation)])
    } catch (error) {
      return [{ key, outcome: toCacheError(error) }]
    }
  }

  async #writeSmall(items: readonly ManyWritesItem[]): PendingOutcomes {
    if (items.length > 0) await this.entries.submit(() => writeItems(this.#calls, items, this.#options))
    return items
  }

  async #writeLarge(key: string, mutation: Mutation): PendingOutcomes {
    const { core, region } = this.#calls
    try {
      const call = new WriteCall(core, region, key, mutation, core.deadline(this.#options), 'mset', false)
      return [{ key, outcome: await this.entries.submit(() => this.#calls.send(call, this.#options)) }]
    } catch (error) {
      return [{ key, outcome: toCacheError(error) }]
    }
  }

  async #recordPortion(
    writes: readonly PendingOutcomes[],
    previousPortion: Promise<unknown>,
  ): Promise<number> {
    const results = await Promise.all(writes)
    await previousPortion
    for (const result of results)
      for (const { key, outcome } of result)
        this.#recordOutcome(key, versionOf(outcome as WriteOutcome | CacheError))
    if (this.#stopReason !== undefined) throw this.#stopReason
    return 0
  }

  #recordOutcome(key: string, outcome: Version | CacheError): void {
    this.results.record(key, outcome)
    if (outcome instanceof CacheError) this.#stopIfGeneral(outcome)
  }

  #stopIfGeneral(error: CacheError): void {
    if (ENTRY_ERRORS.has(error.code)) return
    this.#stopReason ??= error
    this.entries.stop()
  }

  /** Fails all unsent entries with `reason`, and waits for the entries that were sent ahead of their portion. */
  async #failUnsentEntries(reason: CacheError): Promise<void> {
    this.entries.stop()
    const sentEarly: PendingOutcomes[] = []
    for (let count = PORTION_MAX; count === PORTION_MAX;) {
      count = 0
      await this.entries.take(([key], earlyWrite) => {
        if (earlyWrite === undefined) this.#recordOutcome(key, reason)
        else {
          this.results.reserve(key)
          sentEarly.push(earlyWrite)
        }
        return ++count < PORTION_MAX
      })
      if (count === PORTION_MAX) await nextTurn(this.#calls.core.scheduler)
    }
    await this.#recordPortion(sentEarly, this.#previousPortion).catch(() => {})
  }
}

/** The outcome of entries that follow a failure. */
function notSentError({ code, message, node, outcome }: CacheError): CacheError {
  return new CacheError(
    outcome === 'none' ? code : 'UNAVAILABLE',
    `not sent, because another entry failed: ${message}`,
    { node },
  )
}

/** @throws CacheError INVALID_ARGUMENT for an object that does not hold its entries as properties */
export function listOfEntries(
  entries: Readonly<Record<string, unknown>> | Iterable<EntryTuple>,
): Iterable<EntryTuple> {
  const usage = 'mset takes { key: value } or [[key, value, options], …]'
  if (typeof entries !== 'object' || entries === null) throw invalidArgument(usage)
  if (Symbol.iterator in entries) return entries as Iterable<EntryTuple>
  if (isPromise(entries)) throw invalidArgument(`${usage}, not a promise: await it`)
  if (Symbol.asyncIterator in entries)
    throw invalidArgument(
      `${usage}, not an asynchronous iterator: collect its entries first, or use warm() of ringcache/warming`,
    )
  const keys = Object.keys(entries)
  if (keys.length === 0 && !isOptionsObject(entries)) throw invalidArgument(usage)
  return keys.map((key) => [key, entries[key]])
}

export function keyOfEntry(entry: unknown): unknown {
  return Array.isArray(entry) ? entry[0] : undefined
}

export function checkEntry(entry: EntryTuple): void {
  if (Array.isArray(entry)) return
  throw invalidArgument('each entry of mset must be [key, value] or [key, value, options]')
}

/** The version from a set's outcome, or CONDITION_FAILED when the entry's own condition did not hold. */
export function versionOf(outcome: WriteOutcome | CacheError): Version | CacheError {
  if (outcome instanceof CacheError || typeof outcome !== 'object' || !('ok' in outcome))
    return outcome as Version | CacheError
  if (outcome.ok) return outcome.version
  return new CacheError(
    'CONDITION_FAILED',
    'the condition of this entry (when) did not hold; it was not stored',
  )
}
