/**
 * The near cache of one region: answers in this process, decrypted, each with the stream that says when it changes.
 *
 * All handles of the region share it. An answer serves those with the format that has checked it, and is not checked again.
 *
 * A hit reads the clock: after a pause of the process, code runs before timers and before what waits in sockets.
 */

import type { LRUCache } from 'lru-cache'
import type { Clock } from '../../kernel/clock.ts'
import type { Sampler } from '../../kernel/sampler.ts'
import type { ReadKind, Topology } from '../../topology/topology.ts'
import { ReadCode } from '../../wire/operations.ts'
import type { RegionHandle } from '../calls/target.ts'
import { type EncodedValue, ownBuffer, rawBytesOf, type ValueCodec } from '../codecs/value-codec.ts'
import { lruCache } from '../late-packages.ts'
import type { EntryHead } from '../operations/entry.ts'
import type { NearEntry, NearStore } from './near-entry.ts'
import type { NearSettings } from './near-options.ts'
import type { NearStream, Replacement } from './near-stream.ts'
import { freezeWhole, isImmutable } from './shared-values.ts'
import { templateOf } from './value-template.ts'

/** No answer may be used. */
export const MISS: unique symbol = Symbol('miss')

/** Clocks may differ by this share. */
const DRIFT = 0.05
/** Counters of writes, by the hash of the key. */
const MARKS = 4096
/** Estimate of what an entry takes besides its key and value. */
const ENTRY_BYTES = 300
/** The same for each of its tags, besides the name. */
const TAG_BYTES = 100

export interface NearCacheParts {
  readonly clock: Clock
  /** Test switch, if false: a hit takes the time of the last answer for the present. */
  readonly readsClock: boolean
  readonly values: ValueCodec
  readonly settings: NearSettings
  /** Picks the hits that nodes learn of. */
  readonly sampler: Sampler
  /** An entry was read: heartbeats are needed. */
  readonly wasUsed: (leaseMs: number) => void
  /** Whether a long call has yet to write the key. A hit would then overtake that write. */
  readonly isReserved: (region: RegionHandle, key: string) => boolean
}

export class NearCache implements NearStore {
  /** Since the client connected. */
  hits = 0
  misses = 0
  /** When the last hit was, in monotonic milliseconds. */
  hitMs = 0
  readonly #parts: NearCacheParts
  readonly #entries: LRUCache<string, NearEntry>
  readonly #stalenessMs: number
  /** Rises with each write of the client to a key with this hash. */
  readonly #marks = new Uint32Array(MARKS)
  /** Counts as part of each mark. */
  #generation = 0

  constructor(parts: NearCacheParts) {
    const { bytesMax, stalenessMs } = parts.settings
    this.#parts = parts
    this.#stalenessMs = stalenessMs * (1 - DRIFT)
    const { LRUCache } = lruCache()
    // With `max`, it would allocate room for all entries at once.
    this.#entries = new LRUCache({
      maxSize: bytesMax,
      dispose: (entry) => entry.fence.stream.remove(entry),
    })
  }

  /** Which replicas to ask for an answer that may be kept: the primary, unless the region or the client wants more. */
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

  /** Whether nodes send new values instead of dropping the old ones. */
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
    const entry = this.#find(region, key, stalenessMs)
    if (entry === undefined) return MISS
    return this.valueOf(entry)
  }

  /** The answer itself, for what else is known of it. */
  entry(region: RegionHandle, key: string, stalenessMs: number = this.#stalenessMs): NearEntry | undefined {
    return this.#find(region, key, stalenessMs)
  }

  /** A value that expired at most `graceMs` ago. `maxStaleness` applies all the same: somebody may have deleted it. */
  stale(region: RegionHandle, key: string, graceMs: number): { readonly value: unknown } | undefined {
    const entry = this.#find(region, key, this.#stalenessMs, graceMs)
    return entry === undefined || entry.isAbsent ? undefined : { value: this.valueOf(entry) }
  }

  /** What a hit returns. */
  valueOf(entry: NearEntry): unknown {
    const { template, bytes } = entry
    if (template !== undefined) return template.copy()
    if (bytes === undefined) return entry.value
    const value = this.#parts.values.decode(entry.codec, bytes, 0, bytes.length)
    if (!entry.isPrepared) this.#prepare(entry, value)
    return value
  }

  /** Makes the next hits faster, if the value allows it. */
  #prepare(entry: NearEntry, value: unknown): void {
    const { values } = this.#parts.settings
    entry.isPrepared = true
    if (values === 'shared' || (values === 'frozen' && freezeWhole(value))) entry.value = value
    else {
      entry.template = templateOf(value as object)
      if (entry.template === undefined) return
    }
    entry.bytes = undefined
  }

  #find(region: RegionHandle, key: string, stalenessMs: number, graceMs = 0): NearEntry | undefined {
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
      // Without an answer of the node it may still be trusted again, or serve as a stale one.
      if (!fence.isOpen) this.drop(entry)
      return undefined
    }
    this.hits++
    this.hitMs = nowMs
    const weight = this.#parts.sampler.next()
    if (weight > 0) {
      fence.stream.hits.add(entry, weight)
      this.#parts.sampler.adjust(nowMs)
    }
    if (!entry.isUsed) {
      fence.stream.used(entry)
      if (!fence.stream.isUsed) {
        fence.stream.isUsed = true
        this.#parts.wasUsed(entry.leaseMs)
      }
    }
    return entry
  }

  /** The state of a key before it is asked for. The answer is kept only if the client has not written it since. */
  markOf(key: string): number {
    return (this.#marks[markIndex(key)] as number) + this.#generation
  }

  /** Keeps an answer. The value belongs to whoever asked. */
  keep(
    entry: NearEntry,
    mark: number,
    value: unknown,
    stored: EncodedValue | undefined,
    head?: EntryHead,
  ): void {
    if (this.markOf(entry.key) !== mark || this.#parts.isReserved(entry.region, entry.key)) return
    const encoded = stored && this.#sourceOfHits(entry, value, stored)
    if (stored !== undefined && encoded === undefined) return
    this.#fill(entry, value, encoded)
    entry.head = head
    this.#put(entry, encoded)
  }

  /** Drops what is kept about a key, since the node's newest answer may not be kept. */
  forget(key: string): void {
    this.#entries.delete(key)
  }

  drop(entry: NearEntry): void {
    if (this.#entries.peek(entry.key) === entry) this.#entries.delete(entry.key)
  }

  /**
   * The client writes the key, or a write has been answered. An answer that was read before may not show up after it.
   * @param by the stream that answered the write: it tells of the change itself
   */
  wrote(key: string, by: NearStream | undefined): void {
    const at = markIndex(key)
    this.#marks[at] = (this.#marks[at] as number) + 1
    const entry = this.#entries.peek(key)
    if (entry !== undefined && (by === undefined || entry.fence.stream !== by)) this.#entries.delete(key)
  }

  /** The client changes many keys, or has done so. */
  wroteMany(): void {
    this.wroteSome()
    this.#entries.clear()
  }

  /** The client changes keys that it can't name. No answer that is under way is kept. */
  wroteSome(): void {
    this.#generation++
  }

  /** Gives an entry the new value that its node sent. */
  replace(entry: NearEntry, { freshMs, tags, codec, value }: Replacement): boolean {
    const { values } = this.#parts
    let encoded: EncodedValue | undefined
    try {
      const decoded = values.decode(codec, value, 0, value.length, false, entry.region, entry.key)
      encoded = this.#sourceOfHits(entry, decoded, values.plainOf(codec, value, 0, value.length))
      if (encoded === undefined) return false
      this.#fill(entry, decoded, encoded)
    } catch {
      return false
    }
    entry.head = undefined
    entry.tags = tags
    // The message may have waited in a socket. The node wrote it after it had answered the newest answered request.
    entry.freshUntilMs = freshMs === 0 ? Number.POSITIVE_INFINITY : entry.fence.stream.trustedMs + freshMs
    this.#put(entry, encoded)
    return true
  }

  clear(): void {
    this.#entries.clear()
  }

  /** The bytes that hits decode. Undefined: the value can't be kept. */
  #sourceOfHits({ region }: NearEntry, value: unknown, stored: EncodedValue): EncodedValue | undefined {
    return region.format === undefined || isImmutable(value) ? stored : this.#parts.values.snapshot(value)
  }

  #put(entry: NearEntry, encoded: EncodedValue | undefined): void {
    const { key } = entry
    // The cache calls `dispose` for the entry that it replaces, even if that is the same one.
    this.#entries.delete(key)
    entry.fence.stream.add(entry)
    let size = ENTRY_BYTES + 2 * key.length + (encoded === undefined ? 0 : memoryOf(entry.value, encoded))
    for (const tag of entry.tags) size += TAG_BYTES + 2 * tag.length
    this.#entries.set(key, entry, { size })
    if (this.#entries.size > this.#parts.settings.entriesMax) this.#entries.pop()
    // It may be too large for the whole cache.
    if (this.#entries.peek(key) !== entry) entry.fence.stream.remove(entry)
  }

  #fill(entry: NearEntry, value: unknown, encoded: EncodedValue | undefined): void {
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
    entry.bytes = ownBuffer(bytes.subarray(start, end))
  }
}

/** Estimate of what a value takes once it is decoded. A string of ASCII takes one byte per character. */
function memoryOf(value: unknown, encoded: EncodedValue): number {
  const bytes = rawBytesOf(encoded)
  if (typeof value !== 'string') return 2 * bytes
  return value.length === bytes ? bytes : 2 * value.length
}

/** Keys with the same number share a counter, which costs no more than an answer that is not kept. */
function markIndex(key: string): number {
  let hash = key.length
  // The ends of keys differ most.
  for (let i = Math.max(0, key.length - 12); i < key.length; i++)
    hash = (Math.imul(hash, 31) + key.charCodeAt(i)) | 0
  return (hash ^ (hash >>> 12)) & (MARKS - 1)
}
