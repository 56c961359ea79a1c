import { describe, expect, it } from 'vitest'
import { chargeMemory, type Segment, SegmentPool } from '../../../src/engine/segment-pool.ts'
import { MemoryAccount } from '../../../src/kernel/memory/memory-account.ts'
import { HEAP_ALLOCATOR } from '../../../src/kernel/memory/process-memory.ts'

const MIB = 1024 * 1024

function take(pool: SegmentPool, count: number): Segment[] {
  return Array.from({ length: count }, () => pool.take() as Segment)
}

describe('the pool of memory segments', () => {
  it('reuses segments while large values are being replaced, and frees them when the replacements stop', () => {
    const memory = new MemoryAccount(1024 * MIB)
    const pool = new SegmentPool(memory, MIB)
    const seen = new Set<Segment>()
    for (let value = 0; value < 100; value++) {
      const segments = take(pool, 16)
      for (const segment of segments) seen.add(segment)
      for (const segment of segments) pool.giveTurnover(segment)
      pool.trim()
    }
    expect(seen.size).toBe(16)
    for (let i = 0; i < 100; i++) pool.trim()
    expect(pool.idleCount).toBe(4)
    expect(memory.held('engine')).toBe(4 * MIB)
  })

  it('keeps up to 64 MiB of the segments that large values release', () => {
    const pool = new SegmentPool(new MemoryAccount(1024 * MIB), MIB)
    for (const segment of take(pool, 200)) pool.giveTurnover(segment)
    expect(pool.idleCount).toBe(64)
  })

  it('keeps up to four of the segments that the log releases', () => {
    const pool = new SegmentPool(new MemoryAccount(1024 * MIB), MIB)
    for (const segment of take(pool, 200)) pool.give(segment)
    expect(pool.idleCount).toBe(4)
  })

  it('keeps idle segments when memory usage is high, but frees them near the limit', () => {
    const memory = new MemoryAccount(200 * MIB)
    const pool = new SegmentPool(memory, MIB)
    for (const segment of take(pool, 16)) pool.giveTurnover(segment)
    expect(pool.idleCount).toBe(16)
    memory.add('rest', 160 * MIB)
    pool.trim()
    expect([memory.level, pool.idleCount]).toEqual(['high', 16])
    memory.add('rest', 24 * MIB)
    pool.trim()
    expect(pool.idleCount).toBe(2)
  })
})

describe('idle segments when memory is almost full', () => {
  function nearlyFull(): { memory: MemoryAccount; pool: SegmentPool; used: Segment[] } {
    const memory = new MemoryAccount(16 * MIB)
    const pool = new SegmentPool(memory, MIB)
    const used = take(pool, 15)
    for (const segment of used.splice(0, 2)) pool.give(segment)
    return { memory, pool, used }
  }

  it('the pool frees an idle segment to make room for the replication backlog', () => {
    const { memory, pool } = nearlyFull()
    memory.add('backlog', MIB)
    expect([memory.level, memory.totalBytes, pool.idleCount]).toEqual(['high', 15 * MIB, 1])
  })

  it('the pool frees its idle segments to make room for an allocation', () => {
    const { memory, pool } = nearlyFull()
    chargeMemory(memory, 2.5 * MIB)
    expect([memory.totalBytes, pool.idleCount]).toEqual([15.5 * MIB, 0])
  })

  it('the pool keeps its idle segments if memory would be full even without them', () => {
    const { memory, pool } = nearlyFull()
    memory.add('rest', 3.5 * MIB)
    expect([memory.level, pool.idleCount]).toEqual(['full', 2])
  })

  it('memory stops counting as full once enough segments return to the pool', () => {
    const { memory, pool, used } = nearlyFull()
    memory.add('rest', 3.5 * MIB)
    pool.give(used[0] as Segment)
    expect([memory.level, pool.idleCount]).toEqual(['high', 0])
  })
})

it('a segment pool is exhausted if the process lacks memory for another segment, even counting idle segments', () => {
  const memory = new MemoryAccount(1024 * MIB, 0.9, HEAP_ALLOCATOR)
  const pool = new SegmentPool(memory, MIB)
  for (const segment of take(pool, 2)) pool.give(segment)
  memory.add('engine', 870 * MIB)
  memory.observe(950 * MIB)
  expect(pool.isExhausted).toBe(false)
  memory.expectedRestBytes = 130 * MIB
  expect(pool.isExhausted).toBe(true)
  memory.expectedRestBytes = 0
  memory.observe(1003 * MIB)
  expect([pool.idleCount, pool.isExhausted]).toEqual([2, true])
})
