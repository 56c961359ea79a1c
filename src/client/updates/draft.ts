/**
 * An entry while a group of updates changes it. The value is kept in its stored form, and decoded for each change. So
 * every change works on a copy of its own, and one that fails leaves no trace.
 */

import { invalidArgument } from '../../kernel/errors.ts'
import { Codec } from '../../wire/operations.ts'
import { encodeTags } from '../calls/mutation.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { KeyFetchNeeded } from '../codecs/late-value.ts'
import { RawValue } from '../codecs/raw-value.ts'
import type { Entry } from '../operations/entry.ts'
import { checkRoles, checkSize } from '../operations/set.ts'
import { parseGraceMs, parseTtlMs } from '../options/client-options.ts'
import type { UpdateOptions } from '../options/methods.ts'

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
  readonly tags?: string | readonly string[]
  readonly roles?: readonly string[]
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
  /** The decoded value, until a change has been given it. */
  #unused: { readonly value: unknown } | undefined

  private constructor(calls: RegionCalls, key: string, original: Original | undefined, value: unknown) {
    this.#calls = calls
    this.#key = key
    this.original = original
    this.#unused = { value }
    // A value that does not fit the schema counts as missing, and so does the record of a load that found nothing.
    this.continuesOriginal = value !== undefined
    this.value = this.continuesOriginal ? original?.value : undefined
    this.settings = original?.accessControl === undefined ? {} : { roles: original.accessControl.roles }
  }

  /** Fetches the key for decryption first, if that is necessary. */
  static async of(calls: RegionCalls, key: string, original: Original | undefined): Promise<Draft> {
    try {
      return new Draft(calls, key, original, original && decode(calls, key, original.value))
    } catch (error) {
      if (!(error instanceof KeyFetchNeeded)) throw error
      return new Draft(calls, key, original, await error.fetchKeyAndDecode())
    }
  }

  /** Returns what the change's call gets if the draft is stored. */
  apply(change: Change, options: UpdateOptions | undefined): Settled {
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
      const settings = settingsOf(options)
      refusePromise(value)
      if (verdict === 'skip') return { value: this.#current() }
      if (verdict === 'store') this.#store(value, settings, options?.encryption)
      else this.#delete()
      return { value: verdict === 'store' ? value : undefined }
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

  #store(value: unknown, settings: Settings, encryption: boolean | undefined): void {
    if (value === undefined)
      throw invalidArgument(
        'the function of update returned nothing: return the new value, context.skip() or context.delete()',
      )
    const { core, region } = this.#calls
    const { values } = core
    // An encrypted value stays encrypted, whatever the client's default is.
    values.encodeFor(
      region,
      this.#key,
      value,
      encryption ?? (this.value?.codec === Codec.encrypted || undefined),
    )
    checkSize(values, core.valueBytesMax)
    this.value = new RawValue(values.codec, new Uint8Array(values.bytes.subarray(values.start, values.end)))
    this.settings = { ...this.settings, ...settings }
    this.isChanged = true
  }

  #delete(): void {
    this.value = undefined
    this.settings = {}
    this.continuesOriginal = false
    this.isChanged = true
  }
}

function decode({ core, region }: RegionCalls, key: string, { codec, bytes }: RawValue): unknown {
  return core.values.decodeOrMiss(codec, bytes, 0, bytes.length, region, key)
}

/** @throws CacheError INVALID_ARGUMENT */
function settingsOf(options: UpdateOptions | undefined): Settings {
  if (options === undefined) return {}
  const { ttl, grace, tags, accessControl } = options
  if (tags !== undefined) encodeTags(tags)
  return {
    ...(ttl !== undefined && { ttlMs: parseTtlMs(ttl) }),
    ...(grace !== undefined && { graceMs: parseGraceMs(grace) }),
    ...(tags !== undefined && { tags }),
    ...(accessControl !== undefined && { roles: checkRoles(accessControl) }),
  }
}

function refusePromise(value: unknown): void {
  if (typeof (value as PromiseLike<unknown> | undefined)?.then !== 'function') return
  // The call reports the mistake, so a rejection of this promise must not end the process.
  Promise.resolve(value).catch(() => {})
  throw invalidArgument(
    'the function of update returned a promise: it must be synchronous, so await what it needs before the call, or use withLock',
  )
}
