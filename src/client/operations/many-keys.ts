/** mget and mdelete. A short list of keys to read is one call; other lists are sent in portions. */

import { CacheError, toCacheError } from '../../kernel/errors.ts'
import { Flag, Opcode } from '../../wire/operations.ts'
import { errorOfCall, rejectWithCallers } from '../calls/call-error.ts'
import type { CallStarter } from '../calls/call-starter.ts'
import { ManyReads } from '../calls/many-reads.ts'
import { ManyWrites, ManyWritesItem } from '../calls/many-writes.ts'
import { Members } from '../calls/members.ts'
import { encodeTags, Mutation, type WriteDefaults } from '../calls/mutation.ts'
import { PORTION_MAX, sendInPortions } from '../calls/portions.ts'
import { checkKey, type RegionHandle } from '../calls/target.ts'
import type { NearCache } from '../near/near-cache.ts'
import { stalenessOf, usesNear } from '../near/near-read.ts'
import { type CallOptions, type ReadOptions, readCode, type WriteOptions } from '../options/client-options.ts'

/** A region of a client, with the client's defaults. */
export interface RegionCalls {
  readonly starter: CallStarter
  readonly region: RegionHandle
  readonly defaults: WriteDefaults
  readonly readKind: number
  readonly near: NearCache | undefined
}

export function getMany(
  calls: RegionCalls,
  keys: Iterable<string>,
  given: ReadOptions | undefined,
): Promise<unknown[]> {
  const { count, max } = calls.starter.core.pending
  return Array.isArray(keys) && keys.length <= PORTION_MAX && keys.length <= max - count
    ? calls.starter.start('mget', undefined, given, (options) => manyReads(calls, keys, options))
    : getInPortions(calls, keys, given)
}

async function getInPortions(
  calls: RegionCalls,
  keys: Iterable<string>,
  given: ReadOptions | undefined,
): Promise<unknown[]> {
  const values: unknown[] = []
  const running = new Set<ManyReads>()
  const read = async (portion: readonly string[], options: ReadOptions | undefined): Promise<number> => {
    const start = values.length
    // Keeps the places: a later portion may be answered first.
    for (let i = 0; i < portion.length; i++) values.push(undefined)
    const call = manyReads(calls, portion, options)
    running.add(call)
    try {
      const found = await calls.starter.start('mget', undefined, options, () => call)
      for (let i = 0; i < found.length; i++) values[start + i] = found[i]
      return call.bytes
    } catch (error) {
      for (const other of running) other.abandon()
      throw error
    } finally {
      running.delete(call)
    }
  }
  try {
    await sendKeys(calls, 'mget', keys, given, read)
    return values
  } catch (error) {
    return rejectWithCallers(errorOfCall(toCacheError(error), { operation: 'mget' }))
  }
}

/** Rejects with an error that says how many entries were deleted. */
export async function deleteMany(
  calls: RegionCalls,
  keys: Iterable<string> | AsyncIterable<string>,
  given: WriteOptions | undefined,
): Promise<number> {
  let deleted = 0
  const send = async (portion: readonly string[], options: WriteOptions | undefined): Promise<number> => {
    const items = portion.map(
      (key) => new ManyWritesItem(key, new Mutation(Opcode.delete, options, calls.defaults)),
    )
    await writeItems(calls, 'mdelete', items, options)
    let failed: CacheError | undefined
    for (const { key, outcome } of items) {
      if (outcome === true) deleted++
      // An unknown outcome says more than a known one.
      else if (outcome instanceof CacheError && (failed === undefined || outcome.outcome === 'unknown'))
        failed = errorOfCall(outcome, { operation: 'mdelete', key })
    }
    if (failed !== undefined) throw failed
    return 0
  }
  try {
    await sendKeys(calls, 'mdelete', keys, given, send)
    return deleted
  } catch (error) {
    return rejectWithCallers(errorOfCall(toCacheError(error), { operation: 'mdelete', done: deleted }))
  }
}

/** Sends items as one call. They have their outcomes afterwards. */
export async function writeItems(
  { starter, region }: RegionCalls,
  method: 'mset' | 'mdelete',
  items: readonly ManyWritesItem[],
  options: CallOptions | undefined,
): Promise<void> {
  const make = (): ManyWrites => new ManyWrites(starter.core, region, items, starter.core.budget(options))
  await starter.start(method, undefined, options, make)
}

function manyReads(
  { starter, region, readKind, near }: RegionCalls,
  keys: readonly string[],
  options: ReadOptions | undefined,
): ManyReads {
  const { core } = starter
  const flags = options?.allowStale === true ? Flag.allowStale : 0
  const given = options?.read === undefined ? readKind : readCode(options.read)
  const tags = options?.tags === undefined ? undefined : encodeTags(options.tags)
  const used = usesNear(options) ? near : undefined
  const kind = used === undefined ? given : used.readKind(given, region, core.router.topology)
  return new ManyReads(
    core,
    region,
    keys,
    kind,
    flags,
    core.budget(options),
    tags,
    used,
    stalenessOf(options),
  )
}

/** @param send sends some of the keys and resolves with the bytes received */
async function sendKeys<O extends CallOptions>(
  { starter, region }: RegionCalls,
  method: 'mget' | 'mdelete',
  list: Iterable<string> | AsyncIterable<string>,
  given: O | undefined,
  send: (keys: readonly string[], options: O | undefined) => Promise<number>,
): Promise<void> {
  const keys = new Members(listOf(list, method), (key) => checkKey(region, key))
  const options = starter.check(method, given)
  try {
    const checking = keys.checkAll(starter.scheduler)
    if (checking !== undefined) await checking
    await sendInPortions(starter.pace(options), async (countMax) => {
      const portion: string[] = []
      const taking = keys.take((key) => portion.push(key) < countMax)
      if (taking !== undefined) await taking
      const count = portion.length
      return count === 0 ? undefined : { count, isLast: count < countMax, end: send(portion, options) }
    })
  } catch (error) {
    await keys.close()
    throw error
  }
}

/** Refuses a string, which is iterable but is not a list of keys. */
export function listOf<T extends Iterable<string> | AsyncIterable<string>>(keys: T, method: string): T {
  const isList =
    typeof keys === 'object' &&
    keys !== null &&
    (Symbol.iterator in keys || (method === 'mdelete' && Symbol.asyncIterator in keys))
  if (isList) return keys
  throw new CacheError(
    'INVALID_ARGUMENT',
    `keys must be an array or another iterable of strings: ${method}(['a', 'b'])`,
  )
}
