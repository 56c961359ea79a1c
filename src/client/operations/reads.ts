/**
 * Implements the reads of one key: `get`, `getEntry`, `has` and `ttl`. The near cache answers where it is allowed to.
 */

import { CacheError } from '../../kernel/errors.ts'
import { warnOfFlag } from '../../kernel/option-checks.ts'
import { Flag, Opcode } from '../../wire/operations.ts'
import { encodeTags } from '../calls/mutation.ts'
import type { Link } from '../calls/pending.ts'
import { ReadCall } from '../calls/read-call.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { type RawValue, rawCodec } from '../codecs/raw-value.ts'
import { MISS } from '../near-caches/near-cache.ts'
import { mayUseNearCache, NearRead, stalenessOf } from '../near-caches/near-read.ts'
import { type CallOptions, type ReadOptions, readCode } from '../options/client-options.ts'
import type { Entry } from './entry.ts'

/** A `get` without options is the hottest path, so it bypasses `calls.enter` and allocates as little as possible. */
export function getWithoutOptions(
  { core, region, readKind, near }: RegionCalls,
  key: string,
): Promise<unknown> {
  if (near !== undefined) {
    const value = near.read(region, key)
    if (value !== MISS) return core.turns.answer(value, near.lastHitMs)
  } else {
    const directResult = core.router.tryDirectGet(region, key, readKind)
    if (directResult !== undefined) return directResult
  }
  const kind = near === undefined ? readKind : near.readKind(readKind, region, core.router.topology)
  const nearRead = near === undefined ? undefined : new NearRead(near, region, key)
  const deadline = core.deadline(undefined)
  const call = new ReadCall(core, region, key, Opcode.get, kind, 0, deadline, undefined, undefined, nearRead)
  core.router.submit(call, 0)
  call.isAwaited = true
  return call.promise
}

/** Times a `get`. This is a separate function, so that untimed calls do not allocate its closure. */
export function getTimed(calls: RegionCalls, key: string): Promise<unknown> {
  return calls.meter.time('get', () => getWithoutOptions(calls, key))
}

/** Checks the options and reads one key. @param link the node to ask, whatever the topology says */
export function read(
  calls: RegionCalls,
  method: 'get' | 'getEntry' | 'has' | 'ttl',
  key: string,
  uncheckedOptions: ReadOptions | undefined,
  link?: Link,
): Promise<unknown> {
  return calls.enter(method, key, uncheckedOptions, (options) =>
    readChecked(calls, method, key, options, link),
  )
}

/** Reads one key with options that are already checked. Other calls use this as one of their steps. */
export function readChecked(
  calls: RegionCalls,
  method: 'get' | 'getEntry' | 'has' | 'ttl',
  key: string,
  options: ReadOptions | undefined,
  link?: Link,
): Promise<unknown> {
  const { core, region } = calls
  warnOfFlag(options?.allowStale, 'allowStale')
  const flags = options?.allowStale === true ? Flag.allowStale : 0
  const requestedKind = options?.read === undefined ? calls.readKind : readCode(options.read)
  const tags = options?.tags === undefined ? undefined : encodeTags(options.tags)
  const near = link === undefined && mayUseNearCache(options) ? calls.near : undefined
  const kind = near === undefined ? requestedKind : near.readKind(requestedKind, region, core.router.topology)
  const nearRead =
    near !== undefined && (method === 'get' || method === 'getEntry')
      ? new NearRead(near, region, key)
      : undefined
  const deadline = core.deadline(options)
  const stalenessMs = stalenessOf(options)
  const call = new ReadCall(core, region, key, Opcode[method], kind, flags, deadline, link, tags, nearRead)
  if (near !== undefined && (method === 'get' || method === 'has')) {
    const entry = near.entry(region, key, stalenessMs)
    // Only the node knows whether `undefined` is a stored value or a cached absence.
    if (entry !== undefined && !(method === 'has' && entry.holdsUndefined))
      call.resolve(method === 'has' ? !entry.isAbsent : near.valueOf(entry))
  }
  return calls.send(call, options)
}

/** Reads an entry from a node as a step of another call, and leaves its value as it is stored. */
export function readRawEntry(
  calls: RegionCalls,
  key: string,
  readKind: number,
  options: CallOptions | undefined,
  flags = 0,
): Promise<Entry<RawValue> | undefined> {
  const { core, region } = calls
  const { router, clock, signals } = core
  const services = {
    router,
    clock,
    signals,
    values: core.features.get(rawCodec),
    wallMs: () => core.wallMs(),
  }
  const deadline = core.deadline(options)
  const call = new ReadCall(services, region, key, Opcode.getEntry, readKind, flags, deadline, undefined)
  // The raw codec makes every value a RawValue.
  return calls.send(call, options) as Promise<Entry<RawValue> | undefined>
}

const ALWAYS_THROWN_CODES: ReadonlySet<string> = new Set([
  'INVALID_ARGUMENT',
  'KEY_TOO_LARGE',
  'UNKNOWN_REGION',
  'ABORTED',
])

/** Returns the fallback if the value is missing or the read fails. Invalid and aborted calls still reject. */
export async function withFallback<V>(
  pendingRead: Promise<V | undefined>,
  fallback: V | (() => V | Promise<V>) | undefined,
): Promise<V | undefined> {
  try {
    const cachedValue = await pendingRead
    if (cachedValue !== undefined) return cachedValue
  } catch (error) {
    if (error instanceof CacheError && ALWAYS_THROWN_CODES.has(error.code)) throw error
  }
  return typeof fallback === 'function' ? (fallback as () => V | Promise<V>)() : fallback
}
