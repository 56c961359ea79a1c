/**
 * Cuts the entries that a learner lacks into ranges of hashes that fit a frame. A range contains all entries in it at
 * the moment of the cut.
 *
 * Entries with the same hash stay together, since a range cannot separate them. If the learner has listed an entry with
 * the same version, the entry is only *named*: just its hash and version are sent (R43).
 *
 * Large values are *staged*: sent ahead of their range, on another stream. So a range that is not staged yet also ends
 * where its large values exceed a limit.
 */

import type { Engine, EntryIndex, LargeValue } from '../../engine/engine.ts'
import type { ByteWriter } from '../../kernel/bytes.ts'
import { HeldCode, writeListed } from '../../wire/replica-frames.ts'
import { EntryEncoder } from '../log/entry-encoder.ts'
import type { HeldVersions } from './held-versions.ts'
import { isAlone } from './sync-target.ts'

/** Limit of a staged range. Only entries with the same hash can exceed it, since they stay together. */
const RANGE_BYTES_MAX = 768 * 1024
/** Size of an entry that is only named. */
const LISTED_BYTES = 16
const HASHES = 2 ** 32

/** The size limits of a range whose large values have not been staged yet. */
export interface RangeSize {
  readonly rangeBytes: number
  /** The limit for all large values of the range. The last value may exceed it. */
  readonly largeBytes: number
}

export class RangeCutter {
  readonly #engine: Engine
  readonly #keepsByVersion: boolean
  readonly #encoder: EntryEncoder
  readonly #entries: EntryIndex[] = []
  /** Entries of the last cut that the learner already holds. */
  readonly #held = new Set<EntryIndex>()

  /** @param keepsByVersion false only in tests that break R43: listed entries are then named whatever their version */
  constructor(engine: Engine, keepsByVersion: boolean) {
    this.#engine = engine
    this.#keepsByVersion = keepsByVersion
    this.#encoder = new EntryEncoder(engine)
  }

  /**
   * Takes the entries from `fromHash` up to `lastHash`, or until a frame is full.
   * @param held what the learner listed
   * @param isStaged whether the learner has the large values up to `lastHash`: then all entries go into one frame
   * @returns where the range ends, and the large values in it that must be sent
   */
  cut(
    partition: number,
    held: HeldVersions,
    fromHash: number,
    lastHash: number,
    isStaged: boolean,
    limits: RangeSize,
  ): { toHash: number; large: LargeValue[] } {
    const engine = this.#engine
    const entries = this.#entries
    entries.length = 0
    this.#held.clear()
    const large: LargeValue[] = []
    let bytes = 0
    let largeBytes = 0
    let hash = fromHash
    const target = isStaged ? RANGE_BYTES_MAX : limits.rangeBytes
    while (hash <= lastHash) {
      const first = entries.length
      const next = engine.collectFrom(partition, hash, entries)
      const page = entries.splice(first).sort((a, b) => engine.hash(a) - engine.hash(b))
      for (let i = 0; i < page.length; i++) {
        const e = page[i] as EntryIndex
        const at = engine.hash(e)
        if (at > lastHash) return { toHash: lastHash, large }
        const previous = entries.at(-1)
        const isHeld = this.#isHeld(held, page, i)
        const size = isHeld ? LISTED_BYTES : this.#encoder.bytes(e)
        const value = isHeld ? undefined : engine.largeValue(e)
        const full =
          bytes + size > target || (!isStaged && value !== undefined && largeBytes > limits.largeBytes)
        if (full && previous !== undefined && engine.hash(previous) !== at) return { toHash: at - 1, large }
        entries.push(e)
        if (isHeld) this.#held.add(e)
        bytes += size
        if (value !== undefined) {
          large.push(value)
          largeBytes += value.totalBytes
        }
      }
      hash = next
      if (bytes > target / 2 && hash <= lastHash) return { toHash: hash - 1, large }
    }
    return { toHash: Math.min(lastHash, HASHES - 1), large }
  }

  /** The number of entries in the last cut. */
  get count(): number {
    return this.#entries.length
  }

  /** Large values of entries that the last cut only names. */
  namedValues(): Set<LargeValue> {
    const named = new Set<LargeValue>()
    for (const e of this.#held) {
      const value = this.#engine.largeValue(e)
      if (value !== undefined) named.add(value)
    }
    return named
  }

  /**
   * Writes the entries of the last cut.
   * @param stageOf returns the id under which a large value was staged. If there is none, the value arrives with the
   * log, and the range only tells the learner to keep that entry.
   */
  write(w: ByteWriter, stageOf: (value: LargeValue) => number | undefined): void {
    const engine = this.#engine
    for (const e of this.#entries) {
      if (this.#held.has(e)) {
        w.uint8(HeldCode.listed)
        writeListed(w, engine.hash(e), engine.versionEpoch(e), engine.versionSequence(e))
      } else {
        this.#encoder.write(e, w, stageOf)
      }
    }
  }

  /** Whether the learner listed entry `i` of a page that is sorted by hash. */
  #isHeld(held: HeldVersions, page: readonly EntryIndex[], i: number): boolean {
    if (held.size === 0) return false
    const engine = this.#engine
    const e = page[i] as EntryIndex
    const hash = engine.hash(e)
    const isListed = this.#keepsByVersion
      ? held.has(hash, engine.versionEpoch(e), engine.versionSequence(e))
      : held.hasHash(hash)
    return isListed && isAlone(engine, page, i)
  }
}
