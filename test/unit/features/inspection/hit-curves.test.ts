import { describe, expect, it } from 'vitest'
import { DEFAULT_REGION } from '../../../../src/control/node-options.ts'
import { Engine, EntryDraft, NO_ENTRY } from '../../../../src/engine/engine.ts'
import { HitCurves } from '../../../../src/features/inspection/hit-curves.ts'
import type { RegionId } from '../../../../src/kernel/ids.ts'
import { MemoryAccount } from '../../../../src/kernel/memory/memory-account.ts'
import { SeededRandom, uniform } from '../../../../src/kernel/random.ts'
import { regionAdvice } from '../../../../src/observability/cluster/region-advice.ts'
import type { RegionRecord } from '../../../../src/topology/topology.ts'
import { sized } from '../../../support/runner/test-size.ts'

const MIB = 2 ** 20
const MINUTE_MS = 60_000

/** One primary's engine, together with the `HitCurves` that sample its reads. */
class SampledNode {
  nowMs = 0
  readonly regions: (RegionRecord | undefined)[] = []
  readonly engine = new Engine({ hashKey: { low: 1, high: 2 }, memory: new MemoryAccount(1024 * MIB) })
  readonly curves = new HitCurves(
    this.engine,
    { monotonicMs: () => this.nowMs },
    { get: (regionId) => this.regions[regionId] },
    1024 * MIB,
  )
  readonly random = new SeededRandom(1)
  readonly #key = Buffer.alloc(4)
  readonly #draft = Object.assign(new EntryDraft(), { key: this.#key, keyEnd: 4 })

  constructor(maxEntries: number) {
    this.engine.addPartition(0)
    this.engine.setPrimary(0, true)
    this.setRegion(0, maxEntries)
  }

  setRegion(regionId: number, maxEntries: number): void {
    this.regions[regionId] = {
      ...DEFAULT_REGION,
      group: 'default',
      regionId: regionId as RegionId,
      sizeBytes: 0,
      maxEntries,
    }
    if (!this.engine.hasRegion(regionId)) this.engine.addRegion(regionId, { policy: 'lru' })
    this.engine.setBudget(regionId, 0, maxEntries)
  }

  /** Reads the key `id`, and stores it after a miss. Negative ids are never stored. */
  read(id: number, regionId = 0, isSeen = true): void {
    const { engine } = this
    const curves = isSeen ? this.curves : undefined
    this.#key.writeInt32LE(id)
    const hash = engine.hashKey(regionId, this.#key, 0, 4)
    const entry = engine.find(0, regionId, hash, this.#key, 0, 4)
    curves?.read({ role: 'primary' }, regionId, hash, entry)
    if (entry !== NO_ENTRY) engine.touch(entry)
    if (entry !== NO_ENTRY || id < 0) return
    const stored = engine.put(Object.assign(this.#draft, { regionId, hash }))
    curves?.recordWrite(regionId, hash, stored)
    if (!engine.overBudget(regionId)) return
    curves?.recordEviction(regionId, engine.hash(engine.victim(regionId)))
    engine.remove(engine.victim(regionId))
  }

  /** Reads uniformly random keys. The expected hit ratio is then the share of the keys that fits in the region. */
  readUniformly(keys: number, reads: number, stepMs = 1): void {
    for (let left = reads; left > 0; left--) {
      this.read(Math.floor(keys * uniform(this.random)))
      this.pass(stepMs)
    }
  }

  pass(ms: number): void {
    this.nowMs += ms
    this.curves.tick()
  }

  advice(changes: { readonly policy?: string } = {}): ReturnType<typeof regionAdvice>[number] | undefined {
    const regions = this.regions.slice(0, 1).flatMap((region) => (region ? { ...region, ...changes } : []))
    return regionAdvice(regions, [{ nodeId: '', curves: [this.curves.curve(0) ?? []].flat() }])[0]
  }

  expectCurve(...ratios: number[]): void {
    const errors = ratios.map((ratio, at) =>
      Math.abs(ratio - (this.advice()?.sizes[at]?.hitRatio ?? Number.NaN)),
    )
    expect(Math.max(...errors), JSON.stringify(this.advice())).toBeLessThan(0.03)
  }
}

describe("predicting a region's hit ratio at other region sizes", () => {
  it('samples only some of the keys, and uses less than 1 MB', () => {
    const node = new SampledNode(5000)
    node.readUniformly(25_000, 150_000, 20)
    expect(node.curves.curve(0)?.rate).toBeLessThan(0.5)
    expect(node.curves.bytes).toBeLessThan(1e6)
    node.expectCurve(0.1, 0.2, 0.4, 0.8)
  })

  it('stays accurate if one nonexistent key is read very often', () => {
    for (const hot of sized([-1], [-1, -2, -3, -4])) {
      const node = new SampledNode(4000)
      for (let left = 80_000; left > 0; left--) {
        node.readUniformly(20_000, 1, 30)
        node.read(hot)
      }
      node.expectCurve(0.05, 0.1, 0.2, 0.4)
    }
  })

  it('follows a workload that changes', () => {
    const node = new SampledNode(100)
    node.readUniformly(1000, 20_000, 50)
    node.expectCurve(0.05, 0.1, 0.2, 0.4)
    node.readUniformly(200, 36_000, 50)
    node.expectCurve(0.25, 0.5, 1, 1)
  })

  it('resets its counts when the region is resized', () => {
    const node = new SampledNode(100)
    node.readUniformly(1000, 10_000)
    node.setRegion(0, 200)
    expect(node.advice()?.sizes).toEqual([])
    node.readUniformly(1000, 40_000)
    node.expectCurve(0.1, 0.2, 0.4, 0.8)
  })

  it('samples fewer keys only while the load is high', () => {
    const node = new SampledNode(100)
    node.readUniformly(1000, 70_000, 0.004)
    const before = node.curves.curve(0)?.sampledReads ?? 0
    node.readUniformly(1000, 50_000, 0.004)
    expect((node.curves.curve(0)?.sampledReads ?? 0) - before).toBeLessThan(5000)
    expect(node.advice()?.summary).toMatch(/^Too few keys/)
    node.readUniformly(1000, 5000, 10)
    expect(node.curves.curve(0)?.rate).toBe(1)
  })

  it('still works for a small region at a moderately reduced sampling rate', () => {
    const node = new SampledNode(200)
    node.readUniformly(1000, 250_000, 0.022)
    expect(node.curves.curve(0)?.rate).toBeLessThan(0.4)
    expect(node.advice()?.sizes).toHaveLength(4)
  })

  it('tracks the eviction of a key whose value was once too large to store', () => {
    const node = new SampledNode(100)
    const region = node.regions[0] as RegionRecord
    node.regions[0] = { ...region, maxEntryBytes: 1 }
    node.engine.setEntryBytesMax(0, 1)
    node.read(0)
    node.regions[0] = region
    node.engine.setEntryBytesMax(0, 0)
    for (let id = 0; id <= 100; id++) node.read(id)
    node.read(0)
    expect(node.curves.curve(0)?.gains.map(Math.sign)).toEqual([0, 0, 1, 1])
  })

  it('counts a read of an existing entry as a hit, even if the entry was never sampled before', () => {
    const node = new SampledNode(2000)
    for (let id = 0; id < 1500; id++) node.read(id, 0, false)
    node.readUniformly(1500, 3000)
    expect(
      node
        .advice()
        ?.sizes.slice(1)
        .map(({ hitRatio }) => hitRatio),
    ).toEqual([1, 1, 1])
    expect(node.advice()?.notes).toEqual([expect.stringContaining('takeover')])
  })

  it("says that it assumes LRU if it cannot simulate the region's eviction policy", () => {
    const node = new SampledNode(100)
    node.readUniformly(200, 5000)
    expect(node.advice()?.notes).toEqual([])
    expect(node.advice({ policy: 's3-fifo' })?.notes).toEqual([
      expect.stringMatching(/^The curve assumes lru\. With s3-fifo, the region has a hit ratio of [45]\d/),
    ])
  })
})

describe('the key samples for predicting hit ratios', () => {
  it('use at most 16 MiB per node, and are freed when regions are dropped or idle', () => {
    const node = new SampledNode(1)
    for (let regionId = 0; regionId < 300; regionId++) {
      node.setRegion(regionId, 0)
      for (let id = 0; id < (regionId < 20 ? 4200 : 1); id++) node.read(id, regionId)
      node.pass(1000)
    }
    const { bytes } = node.curves
    expect(bytes).toBeGreaterThan(15 * MIB)
    expect(bytes).toBeLessThanOrEqual(16 * MIB)
    node.regions[0] = undefined
    node.pass(MINUTE_MS)
    expect(node.curves.bytes).toBeLessThan(bytes)
    node.pass(60 * MINUTE_MS)
    expect(node.curves.bytes).toBe(0)
  })
})
