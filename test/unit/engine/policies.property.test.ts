/**
 * Compares S3-FIFO and W-TinyLFU with simple reference implementations, and tests all eviction policies across policy
 * changes and takeovers.
 */

import assert from 'node:assert/strict'
import { describe, expect, it } from 'vitest'
import { Engine, EntryDraft, NO_ENTRY } from '../../../src/engine/engine.ts'
import { FrequencySketch } from '../../../src/engine/eviction/frequency-sketch.ts'
import { GhostQueue } from '../../../src/engine/eviction/ghost-queue.ts'
import { EVICTION_POLICIES, type EvictionPolicyName } from '../../../src/engine/eviction/policy.ts'
import { MemoryAccount } from '../../../src/kernel/memory/memory-account.ts'
import { integerBetween, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { VISITED_PER_STEP } from '../../../src/kernel/timing/work-scheduler.ts'
import { sized } from '../../support/runner/test-size.ts'
import { type NaivePolicy, naiveS3Fifo, naiveWTinyLfu } from './naive-policies.ts'

const REGION = 1
const PARTITIONS = 4
const SEEDS = range(1, sized(1, 20))
const ADMITTING = ['s3-fifo', 'w-tinylfu'] as const
const SEGMENT_BYTES = 2 ** 17
const ZEROS = new Uint8Array(20_000)

/** An engine with one region, whose keys are numbers. */
class NumericKeyEngine {
  readonly memory = new MemoryAccount(2 ** 30)
  readonly engine = new Engine({
    hashKey: { low: 3, high: 4 },
    memory: this.memory,
    segmentBytes: SEGMENT_BYTES,
  })
  /** Maps the index of each stored entry to its key. */
  readonly held = new Map<number, number>()
  readonly #key = Buffer.alloc(4)
  #sequence = 0

  constructor(policy: EvictionPolicyName, bytes: number, entries: number) {
    this.engine.addRegion(REGION, { policy })
    this.engine.setBudget(REGION, bytes, entries)
    for (const partition of range(0, PARTITIONS)) {
      this.engine.addPartition(partition)
      this.engine.setPrimary(partition, true)
    }
  }

  /**
   * The memory that the eviction policy uses: the engine's memory minus the memory for entries. The difference may
   * include a spare log segment, so it is taken modulo the segment size. The policy itself always uses less than one
   * segment.
   */
  get policyBytes(): number {
    const { logBytes, idleBytes, columnBytes, indexBytes } = this.engine.stats
    return (this.memory.held('engine') - logBytes - idleBytes - columnBytes - indexBytes) % SEGMENT_BYTES
  }

  hash(key: number): number {
    this.#key.writeUInt32LE(key)
    return this.engine.hashKey(REGION, this.#key, 0, 4)
  }

  find(key: number): number {
    return this.engine.find(key % PARTITIONS, REGION, this.hash(key), this.#key, 0, 4)
  }

  put(key: number, valueBytes = 8): void {
    const fields = { regionId: REGION, partition: key % PARTITIONS, hash: this.hash(key), key: this.#key }
    const ends = { keyEnd: 4, value: ZEROS, valueEnd: valueBytes, versionSequence: ++this.#sequence }
    this.held.set(this.engine.put(Object.assign(new EntryDraft(), fields, ends)), key)
    while (this.engine.overBudget(REGION)) this.remove(this.engine.victim(REGION))
  }

  remove(e: number): void {
    assert.ok(this.held.delete(e), `entry ${e} exists`)
    this.engine.remove(e)
  }

  request(key: number, valueBytes?: number): boolean {
    const e = this.find(key)
    if (e === NO_ENTRY) this.put(key, valueBytes)
    else this.engine.touch(e)
    return e !== NO_ENTRY
  }

  kept(keys: readonly number[]): number {
    return keys.filter((key) => this.find(key) !== NO_ENTRY).length
  }
}

function range(from: number, count: number): number[] {
  return Array.from({ length: count }, (_, i) => from + i)
}

function skewed(random: SeededRandom, keys: number): number {
  return Math.floor(keys * uniform(random) ** 3)
}

function compare(keys: NumericKeyEngine, naive: NaivePolicy, next: () => number): void {
  for (let step = 0; step < 6000; step++) {
    const key = next()
    assert.equal(keys.request(key), naive.request(key), `request ${step}`)
  }
  expect(new Set(keys.held.values())).toEqual(new Set(naive.keys()))
}

describe.each(SEEDS)('eviction policies with the random seed %i', (seed) => {
  it('s3-fifo has the same hits and evictions as the reference implementation', () => {
    const random = new SeededRandom(seed)
    const capacity = integerBetween(random, 20, 300)
    const keys = new NumericKeyEngine('s3-fifo', 0, capacity)
    compare(keys, naiveS3Fifo(capacity), () => skewed(random, 10 * capacity))
  })

  it('w-tinylfu has the same hits and evictions as the reference implementation', () => {
    const random = new SeededRandom(seed)
    const capacity = integerBetween(random, 70, 400)
    const keys = new NumericKeyEngine('w-tinylfu', 0, capacity)
    const sketch = new FrequencySketch(new MemoryAccount(2 ** 30))
    const count = (key: number): number => {
      if (keys.find(key) === NO_ENTRY) sketch.fit(keys.held.size)
      sketch.count(keys.hash(key))
      return key
    }
    const first = range(1_000_000, capacity)
    for (const key of first) keys.request(count(key))
    // Removes one entry and adds another before comparing the engine with the reference implementation. While the
    // region has room, the engine admits an entry from the W-TinyLFU window without comparing frequencies.
    keys.remove(keys.find(first.shift() as number))
    keys.request(count(2_000_000))
    const naive = naiveWTinyLfu([...first, 2_000_000], (key) => sketch.estimate(keys.hash(key)))
    compare(keys, naive, () => count(skewed(random, 10 * capacity)))
  })

  it('no entry is lost or counted twice across eviction policy changes, takeovers and overwrites', () => {
    const random = new SeededRandom(seed)
    const keys = new NumericKeyEngine('lru', 0, 0)
    const { engine } = keys
    const linked = (): number[] => [...keys.held.keys()].filter((e) => engine.isPrimary(engine.partition(e)))
    const audit = (): void =>
      assert.deepEqual(
        Uint32Array.from(engine.linkedEntries(REGION)).sort(),
        Uint32Array.from(linked()).sort(),
      )
    for (let step = 0; step < 15_000; step++) {
      const [draw, key] = [uniform(random), skewed(random, 2000)]
      if (draw < 0.006) engine.setPolicy(REGION, EVICTION_POLICIES[integerBetween(random, 0, 3)] ?? 'lru')
      else if (draw < 0.01) engine.maintain(1000)
      else if (draw < 0.015) {
        engine.setPrimary(integerBetween(random, 0, PARTITIONS - 1), uniform(random) < 0.7)
        while (engine.buildIndexes());
      } else if (draw < 0.016)
        engine.setBudget(REGION, key % 2 === 0 ? 20_000 + 50 * key : 0, key % 3 === 0 ? 300 : 0)
      else if (draw < 0.03) audit()
      else if (draw < 0.05 && linked().length > 0)
        keys.remove(engine.victim(REGION, new Set([key % PARTITIONS])))
      else if (draw < 0.1 && keys.find(key) !== NO_ENTRY) keys.remove(keys.find(key))
      else if (draw < 0.3) keys.put(key, integerBetween(random, 0, 300))
      else keys.request(key)
    }
    for (let left = linked().length; left > 0; left--) keys.remove(engine.victim(REGION))
    expect(engine.victim(REGION)).toBe(NO_ENTRY)
    engine.setPolicy(REGION, 'fifo')
    while (engine.maintain(1000));
    expect(keys.policyBytes).toBe(0)
  })

  it('the ghost queue holds the most recently added hashes, except those removed by `take`', () => {
    const random = new SeededRandom(seed)
    const countMax = integerBetween(random, 1, 200)
    const ghosts = new GhostQueue(new MemoryAccount(2 ** 30))
    ghosts.fit(countMax)
    let naive: number[] = []
    for (let step = 0; step < 5000; step++) {
      const hash = Math.imul(integerBetween(random, 0, 8 * countMax), 0x9e37_79b1) >>> 0
      const isThere = naive.includes(hash)
      assert.equal(ghosts.take(hash), isThere)
      naive = isThere ? naive.filter((one) => one !== hash) : [...naive, hash].slice(-countMax)
      if (!isThere) ghosts.add(hash, countMax)
    }
  })
})

describe('the frequency sketch', () => {
  it('estimates counts closely, and halves them over time', () => {
    const random = new SeededRandom(1)
    const sketch = new FrequencySketch(new MemoryAccount(2 ** 30))
    sketch.fit(4096)
    const hashes = range(0, 4096).map(() => random.uint32())
    for (const [i, hash] of hashes.entries()) for (let n = i % 16; n > 0; n--) sketch.count(hash)
    const errors = hashes.map((hash, i) => sketch.estimate(hash) - (i % 16))
    expect(Math.min(...errors)).toBe(0)
    expect(errors.filter((error) => error > 0).length).toBeLessThan(40)
    for (let n = 0; n < 11_000; n++) sketch.count(random.uint32())
    const halved = hashes.map((hash) => sketch.estimate(hash))
    expect(Math.max(...halved)).toBeLessThanOrEqual(9)
    expect(Math.min(...halved.filter((_, i) => i % 16 === 15))).toBe(7)
    sketch.fit(4097)
    expect(hashes.map((hash) => sketch.estimate(hash))).toEqual(halved)
  })

  it("the sketch and the ghost queue do not grow beyond the node's free memory", () => {
    const memory = new MemoryAccount(2000)
    const [sketch, ghosts] = [new FrequencySketch(memory), new GhostQueue(memory)]
    for (const entries of [10, 1000]) {
      sketch.fit(entries)
      ghosts.fit(entries)
    }
    sketch.count(7)
    ghosts.add(7, 1000)
    expect([sketch.estimate(7), ghosts.take(7), memory.totalBytes]).toEqual([1, true, 512 + 640])
  })

  it('the sketch and the ghost queue grow to their full size once memory becomes free', () => {
    const memory = new MemoryAccount(100_000)
    const [sketch, ghosts] = [new FrequencySketch(memory), new GhostQueue(memory)]
    for (const restBytes of [100_000, -100_000]) {
      memory.add('rest', restBytes)
      for (let writes = 0; writes < 2000; writes++) {
        sketch.fit(1000)
        ghosts.fit(1000)
      }
    }
    expect(memory.totalBytes).toBe(8 * 1024 + 20 * 1000)
  })

  it('uses a smaller table if memory is short, so that it can still count keys', () => {
    const sketch = new FrequencySketch(new MemoryAccount(5000))
    sketch.fit(1000)
    sketch.count(7)
    expect(sketch.estimate(7)).toBe(1)
  })
})

describe.each(ADMITTING)('the eviction policy %s', (policy) => {
  const hot = range(0, 300)
  const warmed = (first: EvictionPolicyName): NumericKeyEngine => {
    const keys = new NumericKeyEngine(first, 200_000, 0)
    for (let round = 0; round < 4; round++) for (const key of hot) keys.request(key, 200)
    return keys
  }
  const scan = (keys: NumericKeyEngine): void => {
    for (const key of range(10_000, 500)) keys.request(key, 2000)
  }

  it('keeps hot entries during a scan of larger values, whereas LRU evicts all hot entries', () => {
    const [keys, lru] = [warmed(policy), warmed('lru')]
    scan(keys)
    scan(lru)
    expect([keys.kept(hot), lru.kept(hot)]).toEqual([300, 0])
  })

  it('keeps hot entries during a scan, even right after a takeover or a policy change', () => {
    const [inherited, changed] = [warmed(policy), warmed('lru')]
    for (const isPrimary of [false, true]) {
      for (const partition of range(0, PARTITIONS)) inherited.engine.setPrimary(partition, isPrimary)
      while (inherited.engine.buildIndexes());
    }
    changed.engine.setPolicy(REGION, policy)
    while (changed.engine.maintain(1000));
    for (const keys of [inherited, changed]) {
      scan(keys)
      expect(keys.kept(hot)).toBeGreaterThan(270)
    }
  })

  it('never evicts the entry that was just written, and counts overwrites as uses', () => {
    const keys = new NumericKeyEngine(policy, 0, 50)
    for (let round = 0; round < 4; round++) for (const key of range(0, 40)) keys.put(key)
    for (const key of range(100, 200)) {
      keys.put(key)
      assert.notEqual(keys.find(key), NO_ENTRY)
    }
    expect(keys.kept(range(0, 40))).toBe(40)
  })

  it('uses at most 18 extra bytes per entry, while LRU and FIFO use none', () => {
    const [own, lru, fifo] = [policy, 'lru' as const, 'fifo' as const].map((name) => {
      const keys = new NumericKeyEngine(name, 0, 3000)
      for (const key of range(0, 6000)) keys.put(key)
      expect(keys.engine.stats.columnBytes).toBe(18 * 2 ** 14)
      return keys.policyBytes
    })
    expect([lru, fifo]).toEqual([0, 0])
    expect(own).toBeGreaterThanOrEqual(8 * 3000)
    expect(own).toBeLessThanOrEqual(18 * 3000)
  })

  it('migrates a region from another policy in small steps', () => {
    const keys = new NumericKeyEngine('lru', 0, 0)
    for (const key of range(0, 7000)) keys.put(key)
    keys.engine.setPolicy(REGION, policy)
    let slices = 1
    while (keys.engine.maintain(1000)) slices++
    expect([slices, [...keys.engine.linkedEntries(REGION)].length]).toEqual([
      Math.ceil(7000 / VISITED_PER_STEP),
      7000,
    ])
  })
})
