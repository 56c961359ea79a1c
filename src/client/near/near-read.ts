/** One read from a node that asks it to track the key, and puts the answer into the near cache if it does. */

import { invalidArgument } from '../../kernel/errors.ts'
import { parseDurationMs } from '../../kernel/units.ts'
import { Flag } from '../../wire/operations.ts'
import type { Tracked } from '../../wire/results.ts'
import type { Link } from '../calls/pending.ts'
import { NOTICES_VERSION } from '../calls/protocol-version.ts'
import type { RegionHandle } from '../calls/target.ts'
import type { EncodedValue } from '../codecs/value-codec.ts'
import type { EntryHead } from '../operations/entry.ts'
import type { ReadOptions } from '../options/client-options.ts'
import type { NearCache } from './near-cache.ts'
import { NearEntry } from './near-entry.ts'
import type { NearStream } from './near-stream.ts'

/** Whether a near cache may answer a call with these options. */
export function usesNear(options: ReadOptions | undefined): boolean {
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
  const given = options?.maxStaleness
  if (given === undefined) return undefined
  const ms = parseDurationMs(given, 'maxStaleness')
  if (options?.read === 'replica' || options?.read === 'nearest')
    throw invalidArgument(
      `maxStaleness is for near caches, and read: '${options.read}' may return older values: leave one of them out`,
    )
  return ms
}

/** The share of a lease that the client uses: its clock may be slower than that of the node. */
const LEASE_SHARE = 0.9
/** With `keys: 'hot'`, a key is read again after this time, so that it leaves the near cache once it has cooled. */
const HOT_HOLD_MS = 10_000

export class NearRead {
  readonly #cache: NearCache
  readonly #region: RegionHandle
  readonly #key: string
  readonly #writeCount: number
  #regionId = 0
  #stream: NearStream | undefined
  #tracked: Tracked | undefined

  constructor(cache: NearCache, region: RegionHandle, key: string) {
    this.#region = region
    this.#cache = cache
    this.#key = key
    this.#writeCount = cache.writeCountOf(key)
  }

  /** Called when the read is sent. Returns the operation flags that ask the node to track the key. */
  flags(link: Link, regionId: number): number {
    this.#regionId = regionId
    // The version is 0 until the node has answered. Sending the flags is safe then, because older nodes ignore them.
    if (link.protocolVersion !== 0 && link.protocolVersion < NOTICES_VERSION) return 0
    if (this.#cache.isHotOnly) return Flag.trackIfHot
    return this.#cache.takesValues ? Flag.track | Flag.update : Flag.track
  }

  /** Called when the answer arrives. If the node does not track the key, any cached entry is dropped as outdated. */
  answered(link: Link, requestId: number): void {
    this.#stream = link.near
    this.#tracked = this.#stream?.take(requestId)
    if (this.#tracked === undefined) this.#cache.forget(this.#key)
  }

  /** Caches the value, or the absence of the key, provided that the node tracks the key. */
  store(value: unknown, encoded?: EncodedValue, head?: EntryHead): void {
    const stream = this.#stream
    const tracked = this.#tracked
    if (stream === undefined || tracked === undefined) return
    this.#tracked = undefined
    const { partition, record, freshMs, leaseMs, tags } = tracked
    const holdMs = this.#cache.isHotOnly ? HOT_HOLD_MS : Number.POSITIVE_INFINITY
    const freshUntilMs = stream.askedMs + (freshMs === 0 ? holdMs : Math.min(freshMs, holdMs))
    const fence = stream.fence(this.#regionId, partition)
    const limitMs = leaseMs === 0 ? Number.POSITIVE_INFINITY : leaseMs * LEASE_SHARE
    const entry = new NearEntry(
      this.#cache,
      this.#region,
      this.#key,
      fence,
      record,
      freshUntilMs,
      limitMs,
      tags,
    )
    this.#cache.store(entry, this.#writeCount, value, encoded, head)
  }
}
