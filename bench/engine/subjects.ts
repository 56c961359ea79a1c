/**
 * A common interface for the caches that the engine benchmark measures in-process. Entries are identified by a number
 * `i`, and have a 12-byte key and a value of arbitrary bytes.
 */

import { LRUCache } from 'lru-cache'
import { Engine, EntryDraft, NO_ENTRY } from '../../src/engine/engine.ts'
import { ByteWriter } from '../../src/kernel/bytes.ts'
import { partitionOf } from '../../src/kernel/key.ts'
import { MemoryAccount } from '../../src/kernel/memory/memory-account.ts'

export const SUBJECT_NAMES = ['ringcache', 'lru-cache'] as const
export type SubjectName = (typeof SUBJECT_NAMES)[number]

export interface Subject {
  set(i: number, valueBytes: number): void
  /** Reads entry `i` and returns whether it exists. The read counts as an access for the eviction policy. */
  get(i: number): boolean
  delete(i: number): void
}

const PARTITIONS = 1024
const REGION = 1
const KEY_BYTES = 12
const CREATED_AT_MS = 1_800_000_000_000
/** All values are slices of this buffer. */
export const noise: Buffer = Buffer.alloc(65_536, 'a value of no great interest, ')

export function createSubject(name: SubjectName): Subject {
  return name === 'ringcache' ? new EngineSubject() : new LruCacheSubject()
}

export interface EngineSubjectOptions {
  /** A tag to attach to every entry. By default, entries have no tags. */
  readonly tag?: string | undefined
  /** The fraction of the partitions for which the node is the primary. The default is 1. */
  readonly primaryShare?: number
}

/**
 * Uses the storage engine as a node does. There are 1024 partitions, the partition and hash are computed from the key's
 * bytes, and each read copies the value out.
 */
export class EngineSubject implements Subject {
  readonly memory: MemoryAccount = new MemoryAccount(2 ** 34)
  readonly engine: Engine = new Engine({ hashKey: { low: 0x1234, high: 0x5678 }, memory: this.memory })
  /** The expiry time for subsequent `set` calls. The value 0 means that the entries never expire. */
  expiresAtMs = 0
  readonly #draft = new EntryDraft()
  readonly #key = Buffer.alloc(KEY_BYTES, 'key:')
  readonly #reply = new ByteWriter(65_536)
  #sequence = 0

  constructor({ tag, primaryShare = 1 }: EngineSubjectOptions = {}) {
    this.engine.addRegion(REGION, { policy: 'lru' })
    for (let partition = 0; partition < PARTITIONS; partition++) {
      this.engine.addPartition(partition)
      this.engine.setPrimary(partition, partition < primaryShare * PARTITIONS)
    }
    const draft = this.#draft
    draft.regionId = REGION
    draft.key = this.#key
    draft.keyEnd = KEY_BYTES
    draft.value = noise
    draft.versionEpoch = 1
    draft.createdAtMs = CREATED_AT_MS
    if (tag === undefined) return
    // A tag is encoded as its length followed by its bytes.
    draft.tags = Buffer.from(`${String.fromCharCode(tag.length)}${tag}`, 'latin1')
    draft.tagsEnd = draft.tags.length
    draft.tagCount = 1
  }

  set(i: number, valueBytes: number): void {
    const draft = this.#draft
    this.#locate(i)
    draft.valueStart = i & 1023
    draft.valueEnd = draft.valueStart + valueBytes
    draft.versionSequence = ++this.#sequence
    draft.expiresAtMs = this.expiresAtMs
    this.engine.put(draft)
  }

  get(i: number): boolean {
    const e = this.#find(i)
    if (e === NO_ENTRY || !this.engine.isFresh(e, CREATED_AT_MS)) return false
    this.engine.touch(e)
    this.#reply.clear()
    this.engine.copyValue(e, this.#reply)
    return true
  }

  delete(i: number): void {
    const e = this.#find(i)
    if (e !== NO_ENTRY) this.engine.remove(e)
  }

  /**
   * Evicts entries until at most `entriesMax` remain, but evicts no more than `count` per call.
   * @returns whether more entries must be evicted
   */
  evict(entriesMax: number, count: number): boolean {
    const { engine } = this
    engine.setBudget(REGION, 0, entriesMax)
    for (let n = 0; n < count && engine.overBudget(REGION); n++) engine.remove(engine.victim(REGION))
    return engine.overBudget(REGION)
  }

  /** Removes up to `count` expired entries. @returns whether there may be more. */
  expire(nowMs: number, count: number): boolean {
    this.engine.expireDue(nowMs, count, (e) => this.engine.remove(e))
    return this.engine.isExpiryBehind(nowMs)
  }

  #find(i: number): number {
    this.#locate(i)
    const { partition, hash } = this.#draft
    return this.engine.find(partition, REGION, hash, this.#key, 0, KEY_BYTES)
  }

  #locate(i: number): void {
    const key = this.#key
    for (let at = KEY_BYTES - 1, rest = i; at >= 4; at--, rest = (rest / 10) | 0) key[at] = 0x30 + (rest % 10)
    this.#draft.partition = partitionOf(key, 0, KEY_BYTES, REGION, PARTITIONS)
    this.#draft.hash = this.engine.hashKey(REGION, key, 0, KEY_BYTES)
  }
}

class LruCacheSubject implements Subject {
  readonly #cache = new LRUCache<string, Buffer>({ max: 2_000_000 })

  set(i: number, valueBytes: number): void {
    const start = i & 1023
    // Store a separate copy, as if the value had been received over the network.
    this.#cache.set(keyText(i), Buffer.from(noise.subarray(start, start + valueBytes)))
  }

  get(i: number): boolean {
    return this.#cache.get(keyText(i)) !== undefined
  }

  delete(i: number): void {
    this.#cache.delete(keyText(i))
  }
}

export function keyText(i: number): string {
  return `key:${String(i).padStart(8, '0')}`
}
