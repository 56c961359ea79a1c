/**
 * Compares tag invalidation and the tag index with a simple model. An invalidated tag must hide older entries. The test
 * checks these properties between steps:
 *
 * 1. An entry is fresh, stale or gone as in the model, also after its partition was copied or changed its role.
 * 2. The index returns exactly the entries that carry a tag.
 * 3. A read that passes an additional tag never sees an entry that was created before that tag was invalidated.
 */

import assert from 'node:assert/strict'
import { describe, it } from 'vitest'
import { Engine, EntryDraft, Freshness, NO_ENTRY, TagInvalidations } from '../../../src/engine/engine.ts'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { MemoryAccount } from '../../../src/kernel/memory/memory-account.ts'
import { integerBetween, SeededRandom } from '../../../src/kernel/random.ts'
import { sized } from '../../support/runner/test-size.ts'

const REGIONS = [1, 2]
const PARTITIONS = [0, 7]
const KEYS = 60
const TAGS = 12
/**
 * The number of rarely used tags. It exceeds the size of the invalidation history, so some tags drop out of the
 * history.
 */
const RARE_TAGS = 3000

const bytesOf = (text: string): Uint8Array => new TextEncoder().encode(text)

interface TaggedEntry {
  readonly partition: number
  readonly regionId: number
  readonly key: Uint8Array
  readonly tags: readonly string[]
  readonly graceMs: number
  readonly number: number
  readonly createdAtMs: number
  endMs: number
  sequence: number
}

interface Invalidation {
  readonly partition: number
  readonly regionId: number
  readonly tag: string
  readonly sequence: number
  readonly timeMs: number
  readonly graceMaxMs: number
}

class Run {
  readonly random: SeededRandom
  readonly memory = new MemoryAccount(64 * 1024 * 1024)
  readonly engine: Engine
  nowMs = 1_700_000_000_000
  sequence = 0
  /** The model's entries, by region, partition and key. */
  readonly entries = new Map<string, TaggedEntry>()
  /** The pending invalidations, which may hide entries that have not been removed yet. */
  invalidations: Invalidation[] = []
  invalidated = 0
  /**
   * The time of the last invalidation, by partition, region and tag. `any` counts every invalidation. `stale` applies
   * to reads that accept stale values, so it counts only the invalidations that forbid stale reads.
   */
  readonly lastMs = new Map<string, { any: number; stale: number }>()
  /** Maps each partition to the sequence number of the last invalidation whose entries have been removed. */
  readonly settled = new Map(PARTITIONS.map((partition) => [partition, 0]))

  constructor(seed: number) {
    this.random = new SeededRandom(seed)
    this.engine = new Engine({
      hashKey: { low: seed, high: 9 },
      memory: this.memory,
      segmentBytes: 128 * 1024,
    })
    for (const regionId of REGIONS) this.engine.addRegion(regionId, { policy: 'lru' })
    for (const partition of PARTITIONS) {
      this.engine.addPartition(partition)
      this.engine.setPrimary(partition, true)
    }
  }

  below(limit: number): number {
    return integerBetween(this.random, 0, limit - 1)
  }
  pick<T>(list: readonly T[]): T {
    return list[this.below(list.length)] as T
  }

  step(): void {
    this.nowMs += this.below(40)
    const dice = this.below(100)
    if (dice < 60) this.put()
    else if (dice < 70) this.remove()
    else if (dice < 85) this.invalidate()
    else if (dice < 92) this.settle()
    else if (dice < 96) this.copy()
    else this.changeRole()
  }

  put(): void {
    const partition = this.pick(PARTITIONS)
    const regionId = this.pick(REGIONS)
    const name = `k${this.below(KEYS)}`
    const key = bytesOf(name)
    const tags = [...new Set(Array.from({ length: this.below(4) }, () => `t${this.below(TAGS)}`))]
    const w = new ByteWriter(64)
    for (const tag of tags) w.blob(bytesOf(tag))
    const graceMs = this.below(2) * this.below(400)
    const endMs = this.below(2) === 0 ? 0 : this.nowMs + this.below(500) + graceMs
    const draft = new EntryDraft()
    Object.assign(draft, { partition, regionId, key, keyEnd: key.length, versionEpoch: 1 })
    draft.hash = this.engine.hashKey(regionId, key, 0, key.length)
    draft.versionSequence = ++this.sequence
    draft.createdAtMs = this.nowMs
    draft.expiresAtMs = endMs
    draft.graceMs = graceMs
    draft.tags = w.toBytes()
    draft.tagsEnd = draft.tags.length
    draft.tagCount = tags.length
    const number = this.engine.put(draft)
    const { createdAtMs } = draft
    this.entries.set(`${regionId}/${partition}/${name}`, {
      ...{ partition, regionId, key, tags, graceMs, endMs, number, createdAtMs, sequence: this.sequence },
    })
  }

  remove(): void {
    const [id, entry] = this.pick([...this.entries, ['', undefined] as const])
    if (entry === undefined) return
    this.engine.remove(entry.number)
    this.entries.delete(id)
  }

  invalidate(): void {
    const partition = this.pick(PARTITIONS)
    const pending = this.engine.tags.invalidations(partition)?.pending.length ?? 0
    if (pending > 20) return
    const one = {
      regionId: this.pick(REGIONS),
      sequence: ++this.sequence,
      timeMs: this.nowMs,
      graceMaxMs: this.below(2) * this.below(400),
    }
    const tag = this.below(3) === 0 ? `rare${this.below(RARE_TAGS)}` : `t${this.below(TAGS)}`
    this.engine.tags.invalidate(partition, { ...one, tag: bytesOf(tag) }, this.settledUpTo(partition))
    this.invalidations.push({ ...one, partition, tag })
    this.invalidated++
    const id = `${partition}/${one.regionId}/${tag}`
    const before = this.lastMs.get(id)?.stale ?? 0
    this.lastMs.set(id, { any: this.nowMs, stale: one.graceMaxMs === 0 ? this.nowMs : before })
  }

  settledUpTo(partition: number): number {
    return this.settled.get(partition) ?? 0
  }

  /** Removes the entries that the oldest pending invalidation hides, as the primary does. */
  settle(): void {
    const partition = this.pick(PARTITIONS)
    const oldest = this.engine.tags.invalidations(partition)?.pending[0]
    if (oldest === undefined || !this.engine.isPrimary(partition)) return
    for (const e of this.engine.tags.find(partition, oldest.regionId, oldest.tag)) {
      const endMs = this.engine.tags.invalidatedEndMs(partition, e)
      const [id, entry] = [...this.entries].find(([, { number }]) => number === e) ?? []
      assert.ok(id !== undefined && entry !== undefined, 'an entry of the model')
      assert.equal(endMs, this.hiddenEndMs(entry), 'the end of a hidden entry')
      if (endMs === undefined) continue
      if (endMs > this.nowMs) {
        entry.sequence = ++this.sequence
        entry.endMs = entry.endMs === 0 ? endMs : Math.min(entry.endMs, endMs)
        this.engine.setExpiry(e, entry.endMs, 1, entry.sequence)
      } else {
        this.engine.remove(e)
        this.entries.delete(id)
      }
    }
    this.settled.set(partition, oldest.sequence)
    this.invalidations = this.invalidations.filter(
      (one) => one.partition !== partition || one.sequence > oldest.sequence,
    )
    this.engine.tags.invalidations(partition)?.settle(oldest.sequence)
  }

  /** Serializes and deserializes a partition's invalidations, as when the partition is copied to another node. */
  copy(): void {
    const partition = this.pick(PARTITIONS)
    const w = new ByteWriter(64)
    const invalidations = this.engine.tags.invalidations(partition)
    if (invalidations === undefined) return
    invalidations.write(w)
    const r = new ByteReader(w.toBytes())
    this.engine.tags.setInvalidations(partition, TagInvalidations.read(r))
    assert.equal(r.remaining, 0)
  }

  changeRole(): void {
    const partition = this.pick(PARTITIONS)
    this.engine.setPrimary(partition, !this.engine.isPrimary(partition))
  }

  /**
   * Returns the time at which the entry expires because one of its tags was invalidated. Returns 0 if it expires at
   * once, and undefined if none of its tags was invalidated.
   */
  hiddenEndMs({ partition, regionId, tags, sequence, graceMs }: TaggedEntry): number | undefined {
    const ends = this.invalidations
      .filter((one) => one.partition === partition && one.regionId === regionId)
      .filter((one) => one.sequence > sequence)
      .filter(({ tag }) => tags.includes(tag))
      .map(({ timeMs, graceMaxMs }) => {
        const longestMs = Math.min(graceMs, graceMaxMs)
        return longestMs === 0 ? 0 : timeMs + longestMs
      })
    return ends.length === 0 ? undefined : Math.min(...ends)
  }

  /** Compares a quarter of the entries with the model. Over many calls, each entry is checked repeatedly. */
  check(): void {
    let turn = this.below(4)
    for (const entry of this.entries.values()) {
      if (turn++ % 4 !== 0) continue
      const { partition, regionId, key, number, endMs, graceMs } = entry
      const hash = this.engine.hashKey(regionId, key, 0, key.length)
      assert.equal(this.engine.find(partition, regionId, hash, key, 0, key.length), number)
      const hiddenEndMs = this.hiddenEndMs(entry)
      const isGone =
        (endMs !== 0 && endMs <= this.nowMs) || (hiddenEndMs !== undefined && hiddenEndMs <= this.nowMs)
      const isPast = graceMs > 0 && endMs !== 0 && endMs - graceMs <= this.nowMs
      const expected = isGone ? 'gone' : isPast || hiddenEndMs !== undefined ? 'stale' : 'fresh'
      assert.equal(this.engine.freshness(number, this.nowMs), Freshness[expected])
      const tag = this.below(2) === 0 ? `t${this.below(TAGS)}` : `rare${this.below(RARE_TAGS)}`
      for (const isStaleAccepted of [true, false]) {
        const last = this.lastMs.get(`${partition}/${regionId}/${tag}`)
        const isInvalidated = ((isStaleAccepted ? last?.stale : last?.any) ?? 0) >= entry.createdAtMs
        const bytes = bytesOf(tag)
        if (isInvalidated)
          assert.ok(
            this.engine.tags.isInvalidated(number, isStaleAccepted, bytes, 0, bytes.length, this.nowMs),
            'a further tag',
          )
      }
    }
    for (const partition of PARTITIONS) {
      if (!this.engine.isPrimary(partition)) continue
      for (const regionId of REGIONS) {
        const tag = `t${this.below(TAGS)}`
        const expected = [...this.entries.values()]
          .filter((one) => one.partition === partition && one.regionId === regionId && one.tags.includes(tag))
          .map(({ number }) => number)
        const found = this.engine.tags.find(partition, regionId, bytesOf(tag))
        assert.deepEqual(found.toSorted(), expected.toSorted(), `entries of ${tag}`)
      }
    }
  }
}

describe('tag invalidation', () => {
  it.each(Array.from({ length: sized(1, 30) }, (_, i) => i + 1))(
    'hides and finds the same entries as the reference model (seed %i)',
    (seed) => {
      const run = new Run(seed)
      for (let i = 0; i < sized(3000, 30_000); i++) {
        run.step()
        if (i % 7 === 0) run.check()
      }
      assert.ok(run.invalidated > 100)
      for (const partition of PARTITIONS) run.engine.dropPartition(partition, Number.POSITIVE_INFINITY)
      assert.equal(run.engine.stats.entries, 0)
    },
  )

  it('still hides old entries after the invalidation has dropped out of the bounded history', () => {
    const run = new Run(1)
    run.put()
    const [entry] = run.entries.values()
    assert.ok(entry)
    const old = bytesOf('rare-first')
    for (let i = 0; i < 2000; i++) {
      run.nowMs += 1
      const tag = i === 0 ? old : bytesOf(`rare${i}`)
      const { partition, regionId } = entry
      const sequence = ++run.sequence
      run.engine.tags.invalidate(
        partition,
        { regionId, tag, sequence, timeMs: run.nowMs, graceMaxMs: 0 },
        sequence - 1,
      )
    }
    assert.ok(run.engine.tags.isInvalidated(entry.number, false, old, 0, old.length, run.nowMs))
    assert.ok((run.engine.tags.invalidations(entry.partition)?.bytes ?? 0) <= 2 * 1024 * 4 * 8)
  })

  it('keeps no state for a partition that uses no tags', () => {
    const run = new Run(1)
    const key = bytesOf('k')
    const draft = new EntryDraft()
    Object.assign(draft, { partition: 0, regionId: 1, key, keyEnd: 1, versionEpoch: 1, versionSequence: 1 })
    draft.hash = run.engine.hashKey(1, key, 0, 1)
    assert.notEqual(run.engine.put(draft), NO_ENTRY)
    assert.equal(run.engine.tags.invalidations(0), undefined)
    assert.deepEqual(run.engine.tags.find(0, 1, bytesOf('t')), [])
  })
})
