/**
 * An entry while a group of updates changes it. The value is kept in its stored form, and decoded for each change. So
 * every change works on a copy of its own, and one that fails leaves no trace.
 */

import { isDeepStrictEqual } from 'node:util'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { roleTag } from '../../kernel/role-tags.ts'
import { Codec } from '../../wire/operations.ts'
import { encodeTags, listOfTags } from '../calls/mutation.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { KeyFetchNeeded } from '../codecs/late-value.ts'
import { HASH_CODEC, RawValue, rawCounter } from '../codecs/raw-value.ts'
import { type ValueFormat, ValueMismatch } from '../codecs/value-format.ts'
import type { Entry } from '../operations/entry.ts'
import { checkRoles, checkSize } from '../operations/set.ts'
import { parseGraceMs, parseTtlMs } from '../options/client-options.ts'
import type { UpdateOptions } from '../options/methods.ts'
import { isRateLimitState } from '../rate-limits/rate-limit-state.ts'

/** The second argument of the function that `update` calls. */
export interface UpdateContext {
  /** Leaves the entry as it is: `return context.skip()`. The call resolves to the current value. */
  skip(): undefined
  /** Deletes the entry: `return context.delete()`. The call resolves to `undefined`. */
  delete(): undefined
}

export type Change = (value: unknown, context: UpdateContext) => unknown
export type Settled = { readonly value: unknown } | { readonly error: unknown }

/** An entry as it was read. */
export interface Original extends Entry<RawValue> {
  /** The grace period, or 0 if the entry never expires, because a node does not tell it then. */
  readonly graceMs: number
}

/** What the changes have said about the entry, besides its value. */
interface Settings {
  readonly ttlMs?: number
  readonly graceMs?: number
  readonly tags?: readonly string[]
  readonly roles?: readonly string[]
}

/** The checked options of one call that say how its value is stored. */
export interface Wishes {
  readonly settings: Settings
  readonly encryption: boolean | undefined
}

export class Draft {
  readonly original: Original | undefined
  /** Undefined if the key has no entry. */
  value: RawValue | undefined
  settings: Settings
  /** Whether the draft goes on with the original entry, and so keeps what `settings` does not name. */
  continuesOriginal: boolean
  isChanged = false
  readonly #calls: RegionCalls
  readonly #key: string
  /** Whether the original entry is the state of a rate limit. */
  readonly #isRateLimit: boolean
  /** The decoded value, until a change has been given it. */
  #unused: { readonly value: unknown } | undefined

  private constructor(calls: RegionCalls, key: string, original: Original | undefined, value: unknown) {
    this.#calls = calls
    this.#key = key
    this.original = original
    this.#unused = { value }
    this.#isRateLimit = isRateLimitState(value)
    // The record of a load that found nothing counts as no entry.
    this.continuesOriginal = value !== undefined
    this.value = this.continuesOriginal ? original?.value : undefined
    this.settings = original?.accessControl === undefined ? {} : { roles: original.accessControl.roles }
  }

  /** Fetches the key for decryption first, if that is necessary. Rejects if the value cannot be read. */
  static async of(calls: RegionCalls, key: string, original: Original | undefined): Promise<Draft> {
    try {
      return new Draft(calls, key, original, original && decode(calls, key, original.value))
    } catch (error) {
      if (!(error instanceof KeyFetchNeeded)) refuseUnreadable(error)
      return new Draft(calls, key, original, await error.fetchKeyAndDecode().catch(refuseUnreadable))
    }
  }

  /** Returns what the change's call gets if the draft is stored. */
  apply(change: Change, wishes: Wishes): Settled {
    let verdict: 'store' | 'skip' | 'delete' = 'store' as 'store' | 'skip' | 'delete'
    const context: UpdateContext = {
      skip: () => {
        verdict = 'skip'
      },
      delete: () => {
        verdict = 'delete'
      },
    }
    let value: unknown
    let current: unknown
    try {
      current = this.#current()
    } catch (error) {
      return this.#failed(error)
    }
    try {
      value = change(current, context)
    } catch (error) {
      return { error }
    }
    try {
      refusePromise(value)
      if (verdict === 'skip') return { value: this.#current() }
      if (verdict === 'store') return { value: this.#store(value, wishes) }
      this.#delete()
      return { value: undefined }
    } catch (error) {
      return this.#failed(error)
    }
  }

  #failed(error: unknown): Settled {
    return { error: this.#calls.failure(error, 'update', this.#key) }
  }

  #current(): unknown {
    const unused = this.#unused
    this.#unused = undefined
    return unused === undefined ? this.value && decode(this.#calls, this.#key, this.value) : unused.value
  }

  /** Makes the value that of the draft, and returns it as the region's schema presents it to reads. */
  #store(value: unknown, { settings, encryption }: Wishes): unknown {
    if (value === undefined)
      throw invalidArgument(
        'the function of update returned nothing: return the new value, context.skip() or context.delete()',
      )
    const merged = { ...this.settings, ...settings }
    if (settings.tags !== undefined || settings.roles !== undefined)
      checkTagCount(merged.tags ?? (this.continuesOriginal ? this.original?.tags : undefined), merged.roles)
    const encoded = this.#encode(value, settings, encryption)
    const { format } = this.#calls.region
    const output = format === undefined ? value : stableOutputOf(format, value)
    this.value = encoded
    this.settings = merged
    this.isChanged = true
    return output
  }

  /** Returns the stored form of a value, which has the kind of the value that it replaces. */
  #encode(value: unknown, { tags, roles }: Settings, encryption: boolean | undefined): RawValue {
    const { core, region } = this.#calls
    const { values } = core
    const codec = this.value?.codec ?? Codec.none
    if ((codec & ~Codec.lz4) === HASH_CODEC)
      throw wrongType('the value is a Redis hash: change it with a Redis client, or replace it with set')
    if (this.continuesOriginal && this.#isRateLimit)
      throw wrongType('the key holds a rate limit: use another key for the value')
    if (codec === Codec.counter) {
      if (typeof value !== 'number' || !(Math.abs(value) <= Number.MAX_SAFE_INTEGER))
        throw wrongType(
          `the value is a counter: return a number within ±${Number.MAX_SAFE_INTEGER}, or replace it with set`,
        )
      if ((tags?.length ?? 0) > 0 || roles !== undefined || encryption === true)
        throw wrongType(
          'the value is a counter, which cannot have tags, accessControl or encryption: leave them out, or replace it with set',
        )
      return rawCounter(value)
    }
    // An encrypted value stays encrypted, whatever the client's default is.
    values.encodeFor(region, this.#key, value, encryption ?? (codec === Codec.encrypted || undefined))
    checkSize(values, core.valueBytesMax)
    return new RawValue(values.codec, new Uint8Array(values.bytes.subarray(values.start, values.end)))
  }

  #delete(): void {
    this.value = undefined
    this.settings = {}
    this.continuesOriginal = false
    this.isChanged = true
  }
}

/**
 * Checks the options of a call, and copies what is used later, when the caller may have changed its objects.
 * @throws CacheError INVALID_ARGUMENT
 */
export function wishesOf({ core }: RegionCalls, options: UpdateOptions | undefined): Wishes {
  const { ttl, grace, tags, accessControl, encryption } = options ?? {}
  const settings = {
    ...(ttl !== undefined && { ttlMs: parseTtlMs(ttl) }),
    ...(grace !== undefined && { graceMs: parseGraceMs(grace) }),
    ...(tags !== undefined && { tags: [...new Set(listOfTags(tags))] }),
    ...(accessControl !== undefined && { roles: [...new Set(checkRoles(accessControl))] }),
  }
  checkTagCount(settings.tags, settings.roles)
  core.values.encrypts(encryption)
  return { settings, encryption }
}

/** Tags and roles share one limit. @throws CacheError INVALID_ARGUMENT */
function checkTagCount(tags: readonly string[] = [], roles: readonly string[] = []): void {
  encodeTags(tags, roles.map(roleTag))
}

function decode({ core, region }: RegionCalls, key: string, { codec, bytes }: RawValue): unknown {
  return core.values.decode(codec, bytes, 0, bytes.length, false, region, key)
}

/**
 * Returns the schema's output for a value. A change gets such an output, and its result is stored as an input. So a
 * schema that transforms its own output, such as one that multiplies a price, would do so again with each update.
 * @throws CacheError SERIALIZATION for such a schema, or if the value does not fit
 */
function stableOutputOf(format: ValueFormat, value: unknown): unknown {
  const output = format.check(value)
  if (isDeepStrictEqual(output, value)) return output
  try {
    if (isDeepStrictEqual(format.check(output), output)) return output
  } catch (error) {
    // An output that is not a valid input cannot be stored by mistake.
    if (error instanceof ValueMismatch) return output
    throw error
  }
  throw new CacheError(
    'SERIALIZATION',
    'the schema changes its own output, so each update would transform the value again: call update on a region object whose schema has no such transformation',
  )
}

/** Throws the error of a failed decoding. A mismatch, which reads treat as a miss, gets advice for `update`. */
function refuseUnreadable(error: unknown): never {
  if (!(error instanceof ValueMismatch)) throw error
  throw new CacheError(
    'SERIALIZATION',
    `update does not replace a value that it cannot read (${error.message}): give the region a schema or migrate function that reads it, or discard it with set or delete`,
    { cause: error },
  )
}

function wrongType(message: string): CacheError {
  return new CacheError('WRONG_TYPE', message)
}

function refusePromise(value: unknown): void {
  if (typeof (value as PromiseLike<unknown> | undefined)?.then !== 'function') return
  // The call reports the mistake, so a rejection of this promise must not end the process.
  Promise.resolve(value).catch(() => {})
  throw invalidArgument(
    'the function of update returned a promise: it must be synchronous, so await what it needs before the call, or use withLock',
  )
}
