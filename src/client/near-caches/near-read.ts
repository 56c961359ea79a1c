/**
 * Fills the near cache from one read. The read asks the node to track the key, that is, to report its changes. The
 * answer is cached only if the node agrees.
 */

import { invalidArgument } from '../../kernel/errors.ts'
import { parseDurationMs } from '../../kernel/units.ts'
import { Flag } from '../../wire/operations.ts'
import type { Tracked } from '../../wire/results.ts'
import type { Link } from '../calls/pending.ts'
import type { RegionHandle } from '../calls/target.ts'
import type { EncodedValue } from '../codecs/value-codec.ts'
import type { EntryHead } from '../operations/entry.ts'
import type { ReadOptions } from '../options/client-options.ts'
import type { NearCache } from './near-cache.ts'
import { NearEntry } from './near-entry.ts'
import type { NearStream } from './near-stream.ts'

/** Whether a near cache may answer a call with these options. */
export function mayUseNearCache(options: ReadOptions | undefined): boolean {
  return (
    options === undefined ||
    (options.read === undefined &&
      options.tags === undefined &&
      options.allowStale !== true &&
      options.signal?.aborted !== true)
  )
}

/**
 * Returns the call's `maxStaleness` in milliseconds, or undefined if the near cache's own limit applies.
 * @throws CacheError INVALID_ARGUMENT
 */
export function stalenessOf(options: ReadOptions | undefined): number | undefined {
  const maxStaleness = options?.maxStaleness
  if (maxStaleness === undefined) return undefined
  const ms = parseDurationMs(maxStaleness, 'maxStaleness')
  if (options?.read === 'replica' || options?.read === 'nearest')
    throw invalidArgument(
      `maxStaleness is for near caches, and read: '${options.read}' may return older values: leave one of them out`,
    )
  return ms
}

/**
 * In coherent regions, a node limits how long an entry may be used (a lease). The client uses only this fraction of
 * that time, because its clock may be slower than the node's.
 */
const SAFE_LEASE_FRACTION = 0.9
/** With `keys: 'hot'`, a key is read again after this time, so that it leaves the near cache once it has cooled. */
const HOT_KEY_TTL_MS = 10_000

export class NearRead {
  readonly #cache: NearCache
  readonly #region: RegionHandle
  readonly #key: string
  readonly #writeCountAtStart: number
  #regionId = 0
  #stream: NearStream | undefined
  #tracking: Tracked | undefined

  constructor(cache: NearCache, region: RegionHandle, key: string) {
    this.#region = region
    this.#cache = cache
    this.#key = key
    this.#writeCountAtStart = cache.writeCountOf(key)
  }

  /** Called when the read is sent. Returns the operation flags that ask the node to track the key. */
  trackingFlags(regionId: number): number {
    this.#regionId = regionId
    if (this.#cache.isHotOnly) return Flag.trackIfHot
    return this.#cache.takesValues ? Flag.track | Flag.update : Flag.track
  }

  /** Called when the answer arrives. If the node does not track the key, any cached entry is dropped as outdated. */
  onAnswer(link: Link, requestId: number): void {
    this.#stream = link.near
    this.#tracking = this.#stream?.takeTracking(requestId)
    if (this.#tracking === undefined) this.#cache.forget(this.#key)
  }

  /** Caches the value, or the absence of the key, provided that the node tracks the key. */
  store(value: unknown, encoded?: EncodedValue, head?: EntryHead): void {
    const stream = this.#stream
    const tracking = this.#tracking
    if (stream === undefined || tracking === undefined) return
    this.#tracking = undefined
    const { partition, record, freshMs, leaseMs, tags } = tracking
    const maxAgeMs = this.#cache.isHotOnly ? HOT_KEY_TTL_MS : Number.POSITIVE_INFINITY
    const freshUntilMs = stream.requestSentMs + (freshMs === 0 ? maxAgeMs : Math.min(freshMs, maxAgeMs))
    const fence = stream.fence(this.#regionId, partition)
    const safeLeaseMs = leaseMs === 0 ? Number.POSITIVE_INFINITY : leaseMs * SAFE_LEASE_FRACTION
    const entry = new NearEntry(
      this.#cache,
      this.#region,
      this.#key,
      fence,
      record,
      freshUntilMs,
      safeLeaseMs,
      tags,
    )
    this.#cache.store(entry, this.#writeCountAtStart, value, encoded, head)
  }
}
