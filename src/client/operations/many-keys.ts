/** Implements `mget` and `mdelete`. A short `mget` is a single call. All other lists of keys are sent in portions. */

import { CacheError, invalidArgument, toCacheError } from '../../kernel/errors.ts'
import { warnOfFlag } from '../../kernel/option-checks.ts'
import { Flag } from '../../wire/operations.ts'
import { errorOfCall } from '../calls/call-error.ts'
import { ManyReads } from '../calls/many-reads.ts'
import { ManyWrites, ManyWritesItem } from '../calls/many-writes.ts'
import { iteratorError, Members } from '../calls/members.ts'
import { encodeTags } from '../calls/mutation.ts'
import { PORTION_MAX, type Portion, sendInPortions } from '../calls/portions.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { checkKey } from '../calls/target.ts'
import { mayUseNearCache, stalenessOf } from '../near-caches/near-read.ts'
import { type CallOptions, type ReadOptions, readCode, type WriteOptions } from '../options/client-options.ts'
import { repeatAfter, repeatIfFailed } from '../removals/failed-removals.ts'
import { Scan } from '../searches/scan.ts'
import { allAnswers } from '../searches/search.ts'
import { DeleteMutation, StorelessDeleteMutation } from './delete.ts'

/** Receives the keys of an array or a set that a failed call has not sent. */
type OnUnsent = (keys: readonly string[], error: unknown) => void

export function getMany(
  calls: RegionCalls,
  keys: Iterable<string>,
  uncheckedOptions: ReadOptions | undefined,
): Promise<unknown[]> {
  const { count, max } = calls.core.pending
  return Array.isArray(keys) && keys.length <= PORTION_MAX && keys.length <= max - count
    ? calls.enter('mget', undefined, uncheckedOptions, (options) =>
        calls.send(createReadCall(calls, keys, options), options),
      )
    : calls.enterSteps('mget', undefined, uncheckedOptions, (options) => getInPortions(calls, keys, options))
}

async function getInPortions(
  calls: RegionCalls,
  keys: Iterable<string>,
  options: ReadOptions | undefined,
): Promise<unknown[]> {
  const values: unknown[] = []
  const callsInFlight = new Set<ManyReads>()
  const read = async (portion: readonly string[]): Promise<KeyResults<unknown>> => {
    const call = createReadCall(calls, portion, options)
    callsInFlight.add(call)
    try {
      return { results: await calls.send(call, options), bytes: call.bytes }
    } catch (error) {
      for (const other of callsInFlight) other.abandon()
      throw error
    } finally {
      callsInFlight.delete(call)
    }
  }
  await sendKeys(calls, 'mget', keys, options, read, { results: values })
  return values
}

/** Deletes the keys and resolves to the number of deleted entries. On failure, the error's `done` has that number. */
export function deleteMany(
  calls: RegionCalls,
  keys: Iterable<string> | AsyncIterable<string>,
  options: WriteOptions | undefined,
): Promise<number> {
  const createMutation = (): DeleteMutation =>
    repeatIfFailed(calls, new StorelessDeleteMutation(calls.region, options, calls.defaults), options)
  const onUnsent: OnUnsent = (unsent, error) =>
    repeatAfter(
      error,
      calls,
      unsent.values().map((name) => ({ kind: 'key', name, staleMs: 0 }) as const),
      options,
    )
  return removeEach(calls, keys, options, keys instanceof Scan, createMutation, onUnsent)
}

/** Like `deleteMany`, but also drops cached copies of rows. `keys` is an array, or comes straight from a scan. */
export function evictMany(
  calls: RegionCalls,
  keys: readonly string[] | AsyncIterable<string>,
  options: WriteOptions | undefined,
): Promise<number> {
  return removeEach(calls, keys, options, true, () => new DeleteMutation(options, calls.defaults))
}

/**
 * @param isScan whether the keys of an asynchronous list come straight from a scan. They can then be collected into
 * portions, because the application cannot see when each is taken.
 */
async function removeEach(
  calls: RegionCalls,
  keys: Iterable<string> | AsyncIterable<string>,
  options: WriteOptions | undefined,
  isScan: boolean,
  createMutation: () => DeleteMutation,
  onUnsent?: OnUnsent,
): Promise<number> {
  let deletedCount = 0
  const send = async (portion: readonly string[]): Promise<KeyResults<never>> => {
    const items = portion.map((key) => new ManyWritesItem(key, createMutation()))
    await writeItems(calls, items, options)
    let failure: CacheError | undefined
    for (const { key, outcome } of items) {
      if (outcome === true) deletedCount++
      // Prefer an error with an unknown outcome, because the caller must learn that a delete may have happened.
      else if (outcome instanceof CacheError && (failure === undefined || outcome.outcome === 'unknown'))
        failure = errorOfCall(outcome, { operation: 'mdelete', key })
    }
    if (failure !== undefined) throw failure
    return { results: [], bytes: 0 }
  }
  try {
    if (!isScan && isAsyncList(keys)) await sendEachKey(calls, keys, options, send)
    else await sendKeys(calls, 'mdelete', keys, options, send, { onUnsent })
    return deletedCount
  } catch (error) {
    throw errorOfCall(toCacheError(error), { operation: 'mdelete', done: deletedCount })
  }
}

/** Sends the items as one call, which sets the `outcome` of each item. */
export async function writeItems(
  calls: RegionCalls,
  items: readonly ManyWritesItem[],
  options: CallOptions | undefined,
): Promise<void> {
  const { core, region } = calls
  await calls.send(new ManyWrites(core, region, items, core.deadline(options)), options)
}

function createReadCall(
  { core, region, readKind, near }: RegionCalls,
  keys: readonly string[],
  options: ReadOptions | undefined,
): ManyReads {
  warnOfFlag(options?.allowStale, 'allowStale')
  const flags = options?.allowStale === true ? Flag.allowStale : 0
  const requestedKind = options?.read === undefined ? readKind : readCode(options.read)
  const tags = options?.tags === undefined ? undefined : encodeTags(options.tags)
  const nearCache = mayUseNearCache(options) ? near : undefined
  const kind =
    nearCache === undefined ? requestedKind : nearCache.readKind(requestedKind, region, core.router.topology)
  return new ManyReads(
    core,
    region,
    keys,
    kind,
    flags,
    core.deadline(options),
    tags,
    nearCache,
    stalenessOf(options),
  )
}

/** The results for some keys, in the order of the keys, and their total size. */
interface KeyResults<T> {
  readonly results: readonly T[]
  readonly bytes: number
}

/**
 * Sends a list of keys in portions. If a later call needs one of the keys, that key is sent early, ahead of its
 * portion, so that the calls keep their order.
 * @param results if given, receives the result of each key
 */
function sendKeys<T>(
  calls: RegionCalls,
  method: 'mget' | 'mdelete',
  list: Iterable<string> | AsyncIterable<string>,
  options: CallOptions | undefined,
  send: (keys: readonly string[]) => Promise<KeyResults<T>>,
  { results, onUnsent }: { readonly results?: (T | undefined)[]; readonly onUnsent?: OnUnsent | undefined },
): Promise<void> {
  const keys = new Members(calls, checkKeyList(list, method), {
    isWrite: method === 'mdelete',
    keyOf: (key) => key,
    check: (key) => checkKey(calls.region, key),
    sendEarly: (key) => {
      const request = send([key])
      // Avoid an unhandled rejection. The failure is reported when the key's portion is reached.
      request.catch(() => {})
      return request
    },
  })
  const storeResults = async (
    request: Promise<KeyResults<T>>,
    positions: readonly number[],
  ): Promise<number> => {
    const answer = await request
    if (results !== undefined)
      for (const [i, position] of positions.entries()) results[position] = answer.results[i]
    return answer.bytes
  }
  const sendNextPortion = async (countMax: number): Promise<Portion | undefined> => {
    const portion: string[] = []
    const positions: number[] = []
    const answerSizes: Promise<number>[] = []
    const pendingTake = keys.take((key, earlyRequest) => {
      // Keeps the array dense, since a later portion may be answered first.
      results?.push(undefined)
      if (earlyRequest !== undefined) answerSizes.push(storeResults(earlyRequest, [keys.takenCount - 1]))
      else {
        portion.push(key)
        positions.push(keys.takenCount - 1)
      }
      return portion.length + answerSizes.length < countMax
    })
    if (pendingTake !== undefined) await pendingTake
    const count = portion.length + answerSizes.length
    if (portion.length > 0) answerSizes.push(keys.submit(() => storeResults(send(portion), positions)))
    const end = allAnswers(answerSizes).then((bytes) => bytes.reduce((sum, size) => sum + size, 0))
    return count === 0 ? undefined : { count, isLast: count < countMax, end }
  }
  const run = async (): Promise<void> => {
    try {
      const pendingCheck = keys.checkAll(calls.core.scheduler)
      if (pendingCheck !== undefined) await pendingCheck
      await sendInPortions(calls.portionLimits(options), sendNextPortion)
    } catch (error) {
      onUnsent?.(keys.unsent, error)
      await keys.close()
      await Promise.allSettled(keys.early)
      throw error
    }
  }
  const completion = run()
  keys.reserve(completion)
  return completion
}

/**
 * Sends each key of an asynchronous iterator as soon as it arrives. If a key waited for the rest of its portion, later
 * calls on that key would overtake it.
 */
async function sendEachKey(
  calls: RegionCalls,
  list: AsyncIterable<string>,
  options: CallOptions | undefined,
  send: (keys: readonly string[]) => Promise<unknown>,
): Promise<void> {
  let failure: CacheError | undefined
  const recordFailure = (error: unknown): void => {
    if (failure === undefined || toCacheError(error).outcome === 'unknown') failure = toCacheError(error)
  }
  const sendKey = (key: string): Promise<unknown> => send([key]).catch(recordFailure)
  const keys = new Members(calls, list, {
    isWrite: true,
    keyOf: (key) => key,
    check: (key) => checkKey(calls.region, key),
    sendEarly: sendKey,
  })
  await sendInPortions(calls.portionLimits(options), async (countMax) => {
    const requests: Promise<unknown>[] = []
    await keys
      .take((key) => failure === undefined && requests.push(sendKey(key)) < countMax)
      ?.catch(recordFailure)
    const count = requests.length
    return count === 0
      ? undefined
      : { count, isLast: count < countMax, end: Promise.all(requests).then(() => 0) }
  }).catch(recordFailure)
  if (failure === undefined) return
  await keys.close()
  throw failure
}

function isAsyncList(keys: Iterable<string> | AsyncIterable<string>): keys is AsyncIterable<string> {
  return Symbol.asyncIterator in Object(keys)
}

/** Yields the keys of a list, and turns an error of its iterator into INVALID_ARGUMENT. */
export function* keysOf(keys: Iterable<string>, method: string): Generator<string> {
  try {
    yield* checkKeyList(keys, method)
  } catch (cause) {
    throw iteratorError(cause)
  }
}

/** Refuses a string, which is iterable but is not a list of keys. */
export function checkKeyList<T extends Iterable<string> | AsyncIterable<string>>(keys: T, method: string): T {
  const isList =
    typeof keys === 'object' &&
    keys !== null &&
    (Symbol.iterator in keys || (method === 'mdelete' && Symbol.asyncIterator in keys))
  if (isList) return keys
  throw invalidArgument(`keys must be an array or another iterable of strings: ${method}(['a', 'b'])`)
}
