/**
 * `removeOldVersions`: rewrites the entries that `migrate` converts, and deletes the other older ones.
 *
 * - Each write names the version of the value that was read. So it never undoes a write, a delete or an invalidation.
 * - REWRITE changes the value alone: expiry, tags and roles stay.
 * - Entries without a version may belong to other code, so they are never deleted.
 */

import { invalidArgument } from '../../kernel/errors.ts'
import { Codec, Opcode, ReadCode } from '../../wire/operations.ts'
import type { CallServices } from '../calls/call.ts'
import type { Mutation } from '../calls/mutation.ts'
import { ReadCall } from '../calls/read-call.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import type { RegionHandle } from '../calls/target.ts'
import { WriteCall } from '../calls/write-call.ts'
import { LateValue } from '../codecs/late-value.ts'
import { type RawValue, RawValueCodec } from '../codecs/raw-value.ts'
import { ValueMismatch } from '../codecs/value-format.ts'
import { DeleteMutation } from '../operations/delete.ts'
import type { Entry } from '../operations/entry.ts'
import { SetMutation } from '../operations/set.ts'
import type { RemoveOldVersionsOptions } from '../options/methods.ts'
import { isReadByNodes } from '../reencryption/reencrypted-entry.ts'
import { pages, Scan } from '../searches/scan.ts'
import { allAnswers } from '../searches/search.ts'
import { RegionFormat } from './region-format.ts'

/** How many entries of older versions `removeOldVersions` has changed. */
export interface OldVersions {
  /** Rewritten in the present version. */
  readonly migrated: number
  readonly deleted: number
}

/** What becomes of an entry. */
type Plan = { readonly kind: 'kept' | 'deleted' } | { readonly kind: 'migrated'; readonly value: unknown }

/** Entries that are worked on at the same time. */
const PORTION = 64
const METHOD = 'removeOldVersions'

export async function removeOldVersions(
  calls: RegionCalls,
  options: RemoveOldVersionsOptions | undefined,
): Promise<OldVersions> {
  const { format } = calls.region
  if (!(format instanceof RegionFormat) || format.version === 0)
    throw invalidArgument(`${METHOD} needs a region with a version: region('users', { version: 'v2' })`)
  const sweep = new Sweep(calls, format, options)
  const portion: string[] = []
  const visit = (): Promise<unknown> => allAnswers(portion.splice(0).map((key) => sweep.visit(key)))
  for await (const key of new Scan(calls, pages(calls, 'keys', options), options?.pattern ?? '*', undefined))
    if (portion.push(key) === PORTION) await visit()
  await visit()
  return sweep.counts
}

class Sweep {
  readonly counts = { migrated: 0, deleted: 0 }
  readonly #calls: RegionCalls
  readonly #options: RemoveOldVersionsOptions | undefined
  /** Reads values as they are stored. */
  readonly #raw: CallServices
  /** Decodes a value to its plan. */
  readonly #planning: RegionHandle

  constructor(calls: RegionCalls, format: RegionFormat, options: RemoveOldVersionsOptions | undefined) {
    const { core, region } = calls
    const { router, clock, signals } = core
    this.#calls = calls
    this.#options = options
    this.#raw = { router, clock, signals, values: new RawValueCodec(), wallMs: () => core.wallMs() }
    this.#planning = region.sibling(region.name, {
      ...format,
      check: (value) => value,
      read: (version, decode) => planOf(format, version, decode),
    })
  }

  async visit(key: string): Promise<void> {
    const calls = this.#calls
    const { core, region } = calls
    const options = this.#options
    const deadline = core.deadline(options)
    const read = new ReadCall(
      this.#raw,
      region,
      key,
      Opcode.getEntry,
      ReadCode.primary,
      0,
      deadline,
      undefined,
    )
    const entry = (await calls.send(read, options)) as Entry<RawValue> | undefined
    if (entry === undefined || isReadByNodes(entry.value)) return
    const plan = await this.#plan(key, entry.value)
    if (plan.kind === 'kept') return
    const mutation =
      plan.kind === 'migrated'
        ? this.#rewrite(key, plan.value, entry.value)
        : new DeleteMutation(options, calls.defaults)
    mutation.setCondition({ valueVersion: entry.valueVersion })
    const write = new WriteCall(core, region, key, mutation, core.deadline(options), METHOD)
    if ((await calls.send(write, options)) === true) this.counts[plan.kind]++
  }

  async #plan(key: string, { codec, bytes }: RawValue): Promise<Plan> {
    try {
      return this.#calls.core.values.decode(codec, bytes, 0, bytes.length, true, this.#planning, key) as Plan
    } catch (error) {
      if (error instanceof LateValue) return (error as LateValue<Plan>).later()
      throw this.#calls.failure(error, METHOD, key)
    }
  }

  #rewrite(key: string, value: unknown, old: RawValue): Mutation {
    const { core, region, defaults } = this.#calls
    const mutation = new SetMutation(Opcode.rewrite, this.#options, defaults)
    try {
      // What was encrypted stays so, whatever the client's default is.
      core.values.encodeFor(region, key, value, old.codec === Codec.encrypted ? true : undefined)
      mutation.setValue(core.values, core.valueBytesMax, core.copies)
    } catch (error) {
      throw this.#calls.failure(error, METHOD, key)
    }
    return mutation
  }
}

function planOf(format: RegionFormat, version: number, decode: () => unknown): Plan {
  if (version >= format.version) return { kind: 'kept' }
  try {
    const value = format.migrate(version, decode)
    if (value !== undefined) format.check(value)
    return { kind: 'migrated', value }
  } catch (error) {
    if (error instanceof ValueMismatch) return { kind: version === 0 ? 'kept' : 'deleted' }
    throw error
  }
}
