/**
 * A primary copies a partition to a learner (a replica that is not in sync yet) in ranges of key hashes. This class
 * chooses where each range ends, so that it fits a frame. A range holds the entries that exist when it is cut.
 *
 * Entries with the same hash stay together, since a range cannot separate them. If the learner has listed an entry with
 * the same version, the entry is only *named*: just its hash and version are sent (R43).
 *
 * Large values are *staged*: sent ahead of their range, on another stream. So a range that is not staged yet also ends
 * where its large values exceed a limit.
 */

import type { Engine, EntryIndex, LargeValue } from '../../engine/engine.ts'
import type { ByteWriter } from '../../kernel/bytes.ts'
import { HeldCode, writeListed } from '../../wire/peers/replica-frames.ts'
import { EntryEncoder } from '../log/entry-encoder.ts'
import type { HeldVersions } from './held-versions.ts'
import { hasUniqueHash } from './sync-target.ts'

/** The size limit of a range whose large values are staged. Only entries that share a hash can exceed it. */
const RANGE_BYTES_MAX = 768 * 1024
/** Size of an entry that is only named. */
const NAMED_ENTRY_BYTES = 16
const HASH_SPACE_SIZE = 2 ** 32

/** The size limits of a range whose large values have not been staged yet. */
export interface RangeSize {
  readonly rangeBytes: number
  /** The limit for all large values of the range. The last value may exceed it. */
  readonly largeBytes: number
}

export class RangeCutter {
  readonly #engine: Engine
  readonly #comparesVersions: boolean
  readonly #encoder: EntryEncoder
  readonly #entries: EntryIndex[] = []
  /** Entries of the last cut that the learner already holds. */
  readonly #namedEntries = new Set<EntryIndex>()

  /** @param comparesVersions false only in tests that break R43: a listed hash then matches any version */
  constructor(engine: Engine, comparesVersions: boolean) {
    this.#engine = engine
    this.#comparesVersions = comparesVersions
    this.#encoder = new EntryEncoder(engine)
  }

  /**
   * Selects the entries of the next frame for a learner (a replica that is receiving a copy of the partition). The
   * range of key hashes runs from `fromHash` to `lastHash`, or ends earlier if the frame is full.
   * @param learnerVersions the key hashes and versions of the entries that the learner has reported holding
   * @param isStaged whether the learner already has the large values up to `lastHash`. If so, all entries go into one
   * frame.
   * @returns the last hash of the range, and the large values in the range that must be sent
   */
  cut(
    partition: number,
    learnerVersions: HeldVersions,
    fromHash: number,
    lastHash: number,
    isStaged: boolean,
    limits: RangeSize,
  ): { toHash: number; large: LargeValue[] } {
    const engine = this.#engine
    const entries = this.#entries
    entries.length = 0
    this.#namedEntries.clear()
    const large: LargeValue[] = []
    let bytes = 0
    let largeBytes = 0
    let hash = fromHash
    const targetBytes = isStaged ? RANGE_BYTES_MAX : limits.rangeBytes
    while (hash <= lastHash) {
      const pageStart = entries.length
      const nextHash = engine.collectFrom(partition, hash, entries)
      const page = entries.splice(pageStart).sort((a, b) => engine.hash(a) - engine.hash(b))
      for (let i = 0; i < page.length; i++) {
        const e = page[i] as EntryIndex
        const entryHash = engine.hash(e)
        if (entryHash > lastHash) return { toHash: lastHash, large }
        const previous = entries.at(-1)
        const isHeld = this.#learnerHolds(learnerVersions, page, i)
        const size = isHeld ? NAMED_ENTRY_BYTES : this.#encoder.estimateBytes(e)
        const value = isHeld ? undefined : engine.largeValue(e)
        const isFull =
          bytes + size > targetBytes || (!isStaged && value !== undefined && largeBytes > limits.largeBytes)
        if (isFull && previous !== undefined && engine.hash(previous) !== entryHash)
          return { toHash: entryHash - 1, large }
        entries.push(e)
        if (isHeld) this.#namedEntries.add(e)
        bytes += size
        if (value !== undefined) {
          large.push(value)
          largeBytes += value.totalBytes
        }
      }
      hash = nextHash
      if (bytes > targetBytes / 2 && hash <= lastHash) return { toHash: hash - 1, large }
    }
    return { toHash: Math.min(lastHash, HASH_SPACE_SIZE - 1), large }
  }

  /** The number of entries in the last cut. */
  get count(): number {
    return this.#entries.length
  }

  /** Large values of entries that the last cut only names. */
  namedValues(): Set<LargeValue> {
    const named = new Set<LargeValue>()
    for (const e of this.#namedEntries) {
      const value = this.#engine.largeValue(e)
      if (value !== undefined) named.add(value)
    }
    return named
  }

  /**
   * Writes the entries of the last cut.
   * @param stageIdOf returns the id under which a large value was staged. If there is none, the value arrives with the
   * log, and the range only tells the learner to keep that entry.
   */
  write(w: ByteWriter, stageIdOf: (value: LargeValue) => number | undefined): void {
    const engine = this.#engine
    for (const e of this.#entries) {
      if (this.#namedEntries.has(e)) {
        w.uint8(HeldCode.listed)
        writeListed(w, engine.hash(e), engine.versionEpoch(e), engine.versionSequence(e))
      } else {
        this.#encoder.write(e, w, stageIdOf)
      }
    }
  }

  /** Whether the learner listed entry `i` of a page that is sorted by hash. */
  #learnerHolds(learnerVersions: HeldVersions, page: readonly EntryIndex[], i: number): boolean {
    if (learnerVersions.size === 0) return false
    const engine = this.#engine
    const e = page[i] as EntryIndex
    const hash = engine.hash(e)
    const isListed = this.#comparesVersions
      ? learnerVersions.has(hash, engine.versionEpoch(e), engine.versionSequence(e))
      : learnerVersions.hasHash(hash)
    return isListed && hasUniqueHash(engine, page, i)
  }
}
