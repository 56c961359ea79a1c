import { describe, expect, it } from 'vitest'
import { hashBits, MergeSpace, TAGGED_END, TagIndex } from '../../../src/engine/tag-index.ts'
import { MemoryAccount } from '../../../src/kernel/memory/memory-account.ts'
import { SeededRandom, uniform } from '../../../src/kernel/random.ts'

const HASH_STEP = 64

describe('the tag index', () => {
  it('finds the entries of each tag after random removals and repeated additions', () => {
    const random = new SeededRandom(7)
    const below = (limit: number): number => Math.floor(uniform(random) * limit)
    /** Maps each entry to its tag. */
    const held = new Map<number, number>()
    const memory = new MemoryAccount(2 ** 30)
    const index = new TagIndex(
      memory,
      new MergeSpace(),
      (e, bits) => held.has(e) && hashBits(held.get(e) ?? 0) === bits,
    )
    for (let step = 0; step < 60_000; step++) {
      const e = below(30_000)
      if (held.delete(e)) index.removed(1)
      if (below(3) === 0) continue
      // Two tags have many entries, and 1,000 rare tags have few entries. The rare tags have the highest hashes.
      const tag = (below(3) > 0 ? below(2) : 2 ** 26 - 1 - below(1000)) * HASH_STEP
      held.set(e, tag)
      index.add(tag, e)
    }
    for (const tag of new Set([...held.values(), 5 * HASH_STEP])) {
      const found: number[] = []
      for (let from = 0; from < TAGGED_END;) {
        const before = found.length
        from = index.some(tag, from, 100, (e) => found.push(e) < 0)
        expect(found.length - before).toBeLessThan(400)
      }
      const current = new Set(found.filter((e) => held.get(e) === tag))
      expect(current).toEqual(new Set([...held].filter(([, of]) => of === tag).map(([e]) => e)))
    }
    expect(memory.held('engine')).toBe(index.bytes)
    index.close()
    expect(memory.held('engine')).toBe(0)
  })

  it('takes about 4 bytes for an entry with a common tag, and forgets entries that are gone', () => {
    let isHeld = true
    const index = new TagIndex(new MemoryAccount(2 ** 30), new MergeSpace(), () => isHeld)
    for (let e = 0; e < 100_000; e++) index.add(HASH_STEP, e)
    expect(index.bytes / 100_000).toBeLessThan(6)
    isHeld = false
    index.removed(100_000)
    for (let e = 0; e < 20_000; e++) index.add(HASH_STEP, e)
    expect(index.bytes).toBeLessThan(100_000)
  })

  it.each([1, 50, 100_000])(
    'checks few entries in each addition and stays small, while entries with %i tags in all are replaced',
    (tagCount) => {
      const random = new SeededRandom(tagCount)
      const held = new Map<number, number>()
      let checks = 0
      const index = new TagIndex(new MemoryAccount(2 ** 30), new MergeSpace(), (e, bits) => {
        checks++
        return held.get(e) === bits
      })
      let [checksMax, bytesMax, filledBytes] = [0, 0, 0]
      for (let e = 0; e < 120_000; e++) {
        if (held.delete(e - 20_000)) index.removed(1)
        const bits = Math.floor(uniform(random) * tagCount)
        held.set(e, bits)
        checks = 0
        index.add(bits * HASH_STEP, e)
        checksMax = Math.max(checksMax, checks)
        bytesMax = Math.max(bytesMax, index.bytes)
        if (e === 20_000) filledBytes = index.bytes
      }
      expect(checksMax).toBeGreaterThan(0)
      expect(checksMax).toBeLessThanOrEqual(128)
      expect(bytesMax).toBeLessThan(2.5 * filledBytes)
    },
  )
})
