/**
 * Tests the engine while this node switches between primary and follower of its partitions. A switch can happen at any
 * point of building a partition's indexes. Meanwhile, entries are written, read, expired and evicted.
 */

import assert from 'node:assert/strict'
import { describe, expect, it } from 'vitest'
import { Engine, EntryDraft, NO_ENTRY } from '../../../src/engine/engine.ts'
import { EVICTION_POLICIES, type EvictionPolicyName } from '../../../src/engine/eviction/policy.ts'
import { LINKED_PER_SLICE } from '../../../src/engine/index-builder.ts'
import { MemoryAccount } from '../../../src/kernel/memory/memory-account.ts'
import { integerBetween, SeededRandom } from '../../../src/kernel/random.ts'
import { sized } from '../../support/runner/test-size.ts'

const [REGION, PINNED] = [1, 2]
const PARTITIONS = [0, 1, 2]
const KEYS = 8 * LINKED_PER_SLICE
const tagOf = (number: number): Buffer => Buffer.from(`t${number}`)

class World {
  readonly memory = new MemoryAccount(2 ** 30)
  readonly engine = new Engine({ hashKey: { low: 3, high: 4 }, memory: this.memory })
  /** Maps the index of each stored entry to its key, tag and expiry. */
  readonly held = new Map<number, { key: number; tag: number; expiresAtMs: number }>()
  nowMs = 0
  #sequence = 0

  constructor(policy: EvictionPolicyName) {
    this.engine.addRegion(REGION, { policy })
    this.engine.addRegion(PINNED, { policy: 'lru', isPinned: true })
    for (const partition of PARTITIONS) this.engine.addPartition(partition)
  }

  put(key: number, tag: number, expiresAtMs: number): number {
    const [bytes, regionId] = [Buffer.from(`${key}`), regionOf(key)]
    const tags = Buffer.concat([Buffer.of(tagOf(tag).length), tagOf(tag)])
    const hash = this.engine.hashKey(regionId, bytes, 0, bytes.length)
    const place = { regionId, partition: partitionOf(key), hash, key: bytes, keyEnd: bytes.length }
    const rest = { tags, tagsEnd: tags.length, tagCount: 1, expiresAtMs, versionSequence: ++this.#sequence }
    const e = this.engine.put(Object.assign(new EntryDraft(), place, rest, { createdAtMs: this.#sequence }))
    this.held.set(e, { key, tag, expiresAtMs })
    return e
  }

  remove(e: number): void {
    this.engine.remove(e)
    assert.ok(this.held.delete(e))
  }

  /** Returns the entries of the partitions for which this node is the primary. */
  primaryEntries(regionId?: number): number[] {
    return [...this.held]
      .filter(
        ([, { key }]) =>
          this.engine.isPrimary(partitionOf(key)) && regionOf(key) === (regionId ?? regionOf(key)),
      )
      .map(([e]) => e)
  }

  /** @param isListed whether to also check that the tag index lists exactly the entries with the tag */
  checkTag(partition: number, regionId: number, tag: number, isListed: boolean): void {
    const { engine } = this
    const expected = [...this.held]
      .filter(
        ([, one]) => one.tag === tag && partitionOf(one.key) === partition && regionOf(one.key) === regionId,
      )
      .map(([e]) => e)
    const hash = engine.hashTag(regionId, tagOf(tag), 0, tagOf(tag).length)
    if (expected.length > 0) assert.ok(engine.tags.mayHave(partition, hash), 'the filter has the tag')
    if (isListed)
      assert.deepEqual(new Set(engine.tags.find(partition, regionId, tagOf(tag))), new Set(expected))
  }
}

const partitionOf = (key: number): number => key % PARTITIONS.length
const regionOf = (key: number): number => (key % 100 === 0 ? PINNED : REGION)

describe.each(EVICTION_POLICIES)(
  'switching between primary and follower, with the eviction policy %s',
  (policy) => {
    it.each(sized([1], [1, 2, 3, 4]))(
      'the engine counts, expires and evicts entries only where this node is the primary (seed %i)',
      (seed) => {
        const world = new World(policy)
        const { engine, held } = world
        const random = new SeededRandom(seed)
        const below = (limit: number): number => integerBetween(random, 0, limit - 1)
        const someTag = (): number => (below(2) === 0 ? below(3) : below(2000))
        const put = (key: number): number =>
          world.put(key, someTag(), below(2) * (world.nowMs + 1 + below(4000)))
        for (let key = 0; key < KEYS; key++) put(key)
        for (let step = 0; step < 4000; step++) {
          const [draw, partition] = [below(1000), below(PARTITIONS.length)]
          if (draw < 8) {
            // A partition's clock may have a different offset each time this node becomes its primary.
            if (!engine.isPrimary(partition)) engine.clock(partition).guess(below(200), 0)
            engine.setPrimary(partition, !engine.isPrimary(partition))
            assert.equal(engine.regionStats(REGION).entries, world.primaryEntries(REGION).length)
          } else if (draw < 20) engine.buildIndexes()
          else if (draw < 30) engine.maintain(1000)
          else if (draw < 32) engine.setPolicy(REGION, EVICTION_POLICIES[below(4)] ?? policy)
          else if (draw < 36) world.checkTag(partition, PINNED, below(3), engine.isPrimary(partition))
          else if (draw < 44)
            world.checkTag(
              partition,
              REGION,
              someTag(),
              engine.isPrimary(partition) && engine.tags.awaitIndex(partition),
            )
          else if (draw < 150) {
            world.nowMs += below(10)
            engine.expireDue(world.nowMs, 50, (e) => {
              assert.ok(engine.isPrimary(engine.partition(e)), 'only a primary expires')
              assert.ok(
                engine.expiresAtMs(e) <= engine.clock(engine.partition(e)).offsetMs + world.nowMs,
                'not early',
              )
              world.remove(e)
            })
          } else if (draw < 300) {
            const e = engine.victim(REGION)
            if (e !== NO_ENTRY) assert.ok(engine.isPrimary(engine.partition(e)), 'only a primary evicts')
            if (e !== NO_ENTRY) world.remove(e)
          } else if (draw < 500) {
            const e = 1 + below(KEYS)
            if (held.has(e)) engine.touch(e)
          } else if (draw < 600) world.remove(put(below(KEYS)))
          else put(below(KEYS))
        }
        while (engine.buildIndexes() || engine.maintain(1000));
        const linked = [...engine.linkedEntries(REGION)].sort((a, b) => a - b)
        assert.deepEqual(
          linked,
          world.primaryEntries(REGION).sort((a, b) => a - b),
        )
        assert.equal(
          engine.regionStats(REGION).bytes,
          linked.reduce((sum, e) => sum + engine.entryBytes(e), 0),
        )
        assert.equal(
          engine.stats.scheduled,
          world.primaryEntries().filter((e) => held.get(e)?.expiresAtMs !== 0).length,
        )
      },
    )
  },
)

describe('a large partition', () => {
  const filled = (): World => {
    const world = new World('lru')
    for (let key = 0; key < KEYS; key++) world.put(3 * key, key, 1000)
    return world
  }

  it('switches between primary and follower at once, and updates its indexes afterwards in small steps', () => {
    const { engine } = filled()
    for (const isPrimary of [true, false]) {
      let before = engine.stats.scheduled
      engine.setPrimary(0, isPrimary)
      expect(engine.stats.scheduled).toBe(before)
      for (let hasMore = true; hasMore; before = engine.stats.scheduled) {
        hasMore = engine.buildIndexes()
        expect(Math.abs(engine.stats.scheduled - before)).toBeLessThan(1.1 * LINKED_PER_SLICE)
      }
      expect(before).toBe(isPrimary ? KEYS : 0)
    }
  })

  it('a new primary evicts an old entry before a newly written entry', () => {
    const world = filled()
    world.engine.setPrimary(0, true)
    const written = world.put(3, 0, 0)
    expect(world.engine.victim(REGION)).not.toBe(written)
  })

  it('the tag filter rules out most absent tags with about 5 bytes per tag', () => {
    const { engine, memory } = filled()
    const before = memory.held('engine')
    while (engine.maintain(1000));
    const passed = Array.from({ length: 10_000 }, (_, i) => tagOf(-1 - i)).filter((tag) =>
      engine.tags.mayHave(0, engine.hashTag(REGION, tag, 0, tag.length)),
    )
    expect(passed.length).toBeLessThan(60)
    expect((memory.held('engine') - before) / KEYS).toBeLessThan(5.1)
  })

  it('the tag filter stays correct if the partition is recreated during a rebuild of the filter', () => {
    const world = filled()
    const { engine } = world
    engine.maintain(1000)
    engine.discardPartition(0)
    engine.addPartition(0)
    world.put(3, -1, 0)
    while (engine.maintain(1000));
    const tag = tagOf(-1)
    expect(engine.tags.mayHave(0, engine.hashTag(REGION, tag, 0, tag.length))).toBe(true)
  })

  it('is discarded in small steps, while a new partition with the same number is already in use', () => {
    const world = filled()
    const { engine } = world
    engine.setPrimary(0, true)
    engine.buildIndexes()
    engine.discardPartition(0)
    engine.addPartition(0)
    engine.setPrimary(0, true)
    const e = world.put(3, 0, 0)
    expect([engine.entries(0), engine.regionStats(REGION).entries]).toEqual([1, 1])
    engine.maintain(1000)
    expect(engine.stats.entries).toBeGreaterThan(KEYS - 1.1 * LINKED_PER_SLICE)
    while (engine.maintain(1000));
    expect([engine.stats.entries, engine.stats.scheduled, engine.victim(REGION)]).toEqual([1, 0, e])
  })
})
