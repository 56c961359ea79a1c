/**
 * The near cache of one region, which holds recently read values, decrypted, in this process. A node reports changes of
 * a key on the stream over which the key was read. Each entry refers to that stream through its `fence`, a validity
 * flag that closes when the node stops reporting.
 *
 * All handles of the region share the near cache. An entry is validated once, so it serves only handles with the same
 * format (schema, serializer and version) as the handle that read it.
 *
 * Every hit reads the clock, because after a pause of the process, application code runs before overdue timers and
 * before the invalidations that wait in sockets.
 */

import type { LRUCache } from 'lru-cache'
import type { Clock } from '../../kernel/clock.ts'
import type { Sampler } from '../../kernel/timing/sampler.ts'
import type { ReadKind, Topology } from '../../topology/topology.ts'
import { ReadCode } from '../../wire/operations.ts'
import type { RegionHandle } from '../calls/target.ts'
import { type EncodedValue, rawBytesOf, unpooledCopy, type ValueCodec } from '../codecs/value-codec.ts'
import { lruCache } from '../late-packages.ts'
import type { EntryHead } from '../operations/entry.ts'
import type { NearEntry, NearStore } from './near-entry.ts'
import type { NearSettings } from './near-options.ts'
import type { NearStream, Replacement } from './near-stream.ts'
import { isImmutable, tryDeepFreeze } from './shared-values.ts'
import { templateOf } from './value-template.ts'

/** The result of `read` when the near cache has no usable entry. */
export const MISS: unique symbol = Symbol.for('ringcache miss')

/** `maxStaleness` is shortened by this fraction, because the clock of this process may run slow. */
const CLOCK_DRIFT_FRACTION = 0.05
/** The number of write counters. A key's hash selects its counter. */
const WRITE_COUNTER_COUNT = 4096
/** The estimated memory of an entry, without its key and value. */
const ENTRY_OVERHEAD_BYTES = 300
/** The estimated memory of each tag of an entry, without the tag's name. */
const TAG_OVERHEAD_BYTES = 100

export interface NearCacheParts {
  readonly clock: Clock
  /** False only in tests that break the rule that every hit reads the clock. */
  readonly readsClock: boolean
  readonly values: ValueCodec
  readonly settings: NearSettings
  /** Picks the hits that are reported to the nodes. */
  readonly sampler: Sampler
  /** Called on a hit, to start the heartbeats that keep the entry trusted. */
  readonly wakeHeartbeat: (leaseMs: number) => void
  /** Whether an earlier call with many keys has yet to write this key. A hit would then overtake that write. */
  readonly isReserved: (region: RegionHandle, key: string) => boolean
}

export class NearCache implements NearStore {
  /** Hits and misses are counted since the client connected. */
  hits = 0
  misses = 0
  /** When the last hit was, in monotonic milliseconds. */
  lastHitMs = 0
  readonly #parts: NearCacheParts
  readonly #entries: LRUCache<string, NearEntry>
  readonly #stalenessMs: number
  /** Counts this client's writes per key hash, so that a read can detect a write made while it was in flight. */
  readonly #writeCounts = new Uint32Array(WRITE_COUNTER_COUNT)
  /** This is added to every write count, so incrementing it counts as a write to all keys. */
  #bulkWriteCount = 0

  constructor(parts: NearCacheParts) {
    const { bytesMax, stalenessMs } = parts.settings
    this.#parts = parts
    this.#stalenessMs = stalenessMs * (1 - CLOCK_DRIFT_FRACTION)
    const { LRUCache } = lruCache()
    // `#put` limits the number of entries, because with `max` the LRUCache would allocate all slots at once.
    this.#entries = new LRUCache({
      maxSize: bytesMax,
      dispose: (entry) => entry.fence.stream.remove(entry),
    })
  }

  /**
   * Returns the ReadCode for a read that fills the near cache. Only primaries track keys, so `replica` and `nearest`
   * become `primary`. Stronger kinds stay as they are.
   */
  readKind(readKind: number, region: RegionHandle, topology: Topology): number {
    if (readKind === ReadCode.replica || readKind === ReadCode.nearest) return ReadCode.primary
    if (readKind !== ReadCode.region) return readKind
    let read: ReadKind
    try {
      read = region.record(topology).read
    } catch {
      // The read itself reports an unknown region.
      return readKind
    }
    return read === 'replica' || read === 'nearest' ? ReadCode.primary : readKind
  }

  /** Whether the mode is `'update'`, in which nodes send the new value of a changed key. */
  get takesValues(): boolean {
    return this.#parts.settings.takesValues
  }

  get isHotOnly(): boolean {
    return this.#parts.settings.isHotOnly
  }

  get size(): number {
    return this.#entries.size
  }

  /** Returns the value, `undefined` if the key is known to have none, or MISS. */
  read(region: RegionHandle, key: string, stalenessMs: number = this.#stalenessMs): unknown {
    const entry = this.entry(region, key, stalenessMs)
    if (entry === undefined) return MISS
    return this.valueOf(entry)
  }

  /**
   * Returns a value even if it expired up to `graceMs` ago. `maxStaleness` still applies, because another client may
   * have deleted the key.
   */
  readStale(
    region: RegionHandle,
    key: string,
    graceMs: number,
  ): Pick<NearEntry, 'value' | 'tags'> | undefined {
    const entry = this.entry(region, key, this.#stalenessMs, graceMs)
    return entry === undefined || entry.isAbsent
      ? undefined
      : { value: this.valueOf(entry), tags: entry.tags }
  }

  /** Returns the entry's value: a copy or a shared object, as the option `values` says. */
  valueOf(entry: NearEntry): unknown {
    const { template, bytes } = entry
    if (template !== undefined) return template.copy()
    if (bytes === undefined) return entry.value
    const value = this.#parts.values.decode(entry.codec, bytes, 0, bytes.length)
    if (!entry.isPrepared) this.#prepare(entry, value)
    return value
  }

  /** Saves later hits the decoding, by storing the shared value or a template for copies where possible. */
  #prepare(entry: NearEntry, value: unknown): void {
    const { values } = this.#parts.settings
    entry.isPrepared = true
    if (values === 'shared' || (values === 'frozen' && tryDeepFreeze(value))) entry.value = value
    else {
      entry.template = templateOf(value as object)
      if (entry.template === undefined) return
    }
    entry.bytes = undefined
  }

  /** Looks the key up, and returns its entry, for callers that need its metadata. */
  entry(
    region: RegionHandle,
    key: string,
    stalenessMs: number = this.#stalenessMs,
    graceMs = 0,
  ): NearEntry | undefined {
    const entry = this.#entries.get(key)
    if (entry === undefined || entry.region.formatId !== region.formatId) {
      this.misses++
      return undefined
    }
    const { fence } = entry
    const nowMs = this.#parts.readsClock ? this.#parts.clock.monotonicMs() : fence.stream.trustedMs
    const trustedUntilMs = fence.stream.trustedMs + Math.min(stalenessMs, this.#stalenessMs, entry.leaseMs)
    if (!fence.isOpen || nowMs >= entry.freshUntilMs + graceMs || nowMs >= trustedUntilMs) {
      this.misses++
      // The entry is retained while the node tracks it. A heartbeat may make it usable again, or `readStale` may return
      // it.
      if (!fence.isOpen) this.drop(entry)
      return undefined
    }
    this.hits++
    this.lastHitMs = nowMs
    const weight = this.#parts.sampler.next()
    if (weight > 0) {
      fence.stream.hits.add(entry, weight)
      this.#parts.sampler.adjust(nowMs)
    }
    if (!entry.isUsed) {
      fence.stream.used(entry)
      if (!fence.stream.isUsed) {
        fence.stream.isUsed = true
        this.#parts.wakeHeartbeat(entry.leaseMs)
      }
    }
    return entry
  }

  /** A read notes this count before it is sent. Its answer is cached only if the count has not changed since. */
  writeCountOf(key: string): number {
    return (this.#writeCounts[counterIndex(key)] as number) + this.#bulkWriteCount
  }

  /** Caches an answer. The reader may modify `value`, so objects are cached in encoded form. */
  store(
    entry: NearEntry,
    writeCount: number,
    value: unknown,
    storedForm: EncodedValue | undefined,
    head?: EntryHead,
  ): void {
    if (this.writeCountOf(entry.key) !== writeCount || this.#parts.isReserved(entry.region, entry.key)) return
    const encoded = storedForm && this.#encodedForCaching(entry, value, storedForm)
    if (storedForm !== undefined && encoded === undefined) return
    this.#setValue(entry, value, encoded)
    entry.head = head
    this.#put(entry, encoded)
  }

  /** Drops a key whose newest answer cannot be cached, so that no later hit returns an older value. */
  forget(key: string): void {
    this.#entries.delete(key)
  }

  drop(entry: NearEntry): void {
    if (this.#entries.peek(entry.key) === entry) this.#entries.delete(entry.key)
  }

  /**
   * Called when this client issues a write of the key, and again when the write is answered. A value that was read
   * before the write must not be returned after it.
   * @param answeringStream the stream that answered the write. An entry read over that stream is not dropped here,
   * because the node sends a change notice for it.
   */
  onWrite(key: string, answeringStream: NearStream | undefined): void {
    const index = counterIndex(key)
    this.#writeCounts[index] = (this.#writeCounts[index] as number) + 1
    const entry = this.#entries.peek(key)
    if (entry !== undefined && (answeringStream === undefined || entry.fence.stream !== answeringStream))
      this.#entries.delete(key)
  }

  /** Drops all entries. Called before and after this client changes many keys at once. */
  onBulkWrite(): void {
    this.invalidateReadsInFlight()
    this.#entries.clear()
  }

  /** Prevents all reads in flight from being cached. Called when this client changes keys that it cannot list. */
  invalidateReadsInFlight(): void {
    this.#bulkWriteCount++
  }

  /** Gives an entry the new value that its node sent. */
  replace(entry: NearEntry, { freshMs, tags, codec, value }: Replacement): boolean {
    const { values } = this.#parts
    let encoded: EncodedValue | undefined
    try {
      const decoded = values.decode(codec, value, 0, value.length, false, entry.region, entry.key)
      encoded = this.#encodedForCaching(entry, decoded, values.plainOf(codec, value, 0, value.length))
      if (encoded === undefined) return false
      this.#setValue(entry, decoded, encoded)
    } catch {
      return false
    }
    entry.head = undefined
    entry.tags = tags
    // The notice may have waited in a socket, so its lifetime counts from `trustedMs`, which precedes its sending.
    entry.freshUntilMs = freshMs === 0 ? Number.POSITIVE_INFINITY : entry.fence.stream.trustedMs + freshMs
    this.#put(entry, encoded)
    return true
  }

  clear(): void {
    this.#entries.clear()
  }

  /** Returns the bytes that hits will decode, or undefined if the value cannot be cached. */
  #encodedForCaching(
    { region }: NearEntry,
    value: unknown,
    storedForm: EncodedValue,
  ): EncodedValue | undefined {
    return region.format === undefined || isImmutable(value) ? storedForm : this.#parts.values.snapshot(value)
  }

  #put(entry: NearEntry, encoded: EncodedValue | undefined): void {
    const { key } = entry
    // The cache calls `dispose` for the entry that it replaces, even if that is the same one.
    this.#entries.delete(key)
    entry.fence.stream.add(entry)
    let size =
      ENTRY_OVERHEAD_BYTES + 2 * key.length + (encoded === undefined ? 0 : memoryOf(entry.value, encoded))
    for (const tag of entry.tags) size += TAG_OVERHEAD_BYTES + 2 * tag.length
    this.#entries.set(key, entry, { size })
    if (this.#entries.size > this.#parts.settings.entriesMax) this.#entries.pop()
    // The LRUCache silently refuses an entry that is larger than its whole capacity.
    if (this.#entries.peek(key) !== entry) entry.fence.stream.remove(entry)
  }

  #setValue(entry: NearEntry, value: unknown, encoded: EncodedValue | undefined): void {
    entry.isAbsent = encoded === undefined
    entry.isPrepared = false
    entry.template = undefined
    entry.value = undefined
    entry.bytes = undefined
    if (encoded === undefined || isImmutable(value)) {
      entry.value = value
      return
    }
    const { codec, bytes, start, end } = encoded
    entry.codec = codec
    // A copy, because the memory of the frame is reused.
    entry.bytes = unpooledCopy(bytes.subarray(start, end))
  }
}

/** Estimate of what a value takes once it is decoded. A string of ASCII takes one byte per character. */
function memoryOf(value: unknown, encoded: EncodedValue): number {
  const bytes = rawBytesOf(encoded)
  if (typeof value !== 'string') return 2 * bytes
  return value.length === bytes ? bytes : 2 * value.length
}

/** Hashes a key to its write counter. A collision is harmless: at worst an answer is not cached. */
function counterIndex(key: string): number {
  // The router refuses such a key later.
  if (typeof key !== 'string') return 0
  let hash = key.length
  // Only the end of the key is hashed, because keys tend to share their beginning.
  for (let i = Math.max(0, key.length - 12); i < key.length; i++)
    hash = (Math.imul(hash, 31) + key.charCodeAt(i)) | 0
  return (hash ^ (hash >>> 12)) & (WRITE_COUNTER_COUNT - 1)
}
