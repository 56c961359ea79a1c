/**
 * Tests that an engine compacts even small amounts of garbage once it has no room for another segment. Evicting entries
 * would not free the memory that the garbage occupies.
 */

import { expect, it } from 'vitest'
import { Engine, EntryDraft, type EntryIndex } from '../../../src/engine/engine.ts'
import { MemoryAccount } from '../../../src/kernel/memory/memory-account.ts'

const KIB = 1024
const MIB = 1024 * KIB

function store(engine: Engine, number: number, valueBytes: number): EntryIndex {
  const draft = new EntryDraft()
  draft.key = Buffer.from(`key:${number}`)
  draft.keyEnd = draft.key.length
  draft.hash = engine.hashKey(0, draft.key, 0, draft.keyEnd)
  const value = new Uint8Array(valueBytes)
  if (valueBytes > 64 * KIB) {
    draft.large = engine.newLargeValue(valueBytes)
    draft.large.append(value)
  } else Object.assign(draft, { value, valueEnd: valueBytes })
  const entry = engine.put(draft)
  draft.large?.release()
  return entry
}

it.each([
  { garbage: 'dead records', count: 80, valueBytes: 50 * KIB },
  { garbage: 'free blocks of large values', count: 32, valueBytes: 128 * KIB },
])('maintenance frees $garbage once the memory is full', ({ count, valueBytes }) => {
  const memory = new MemoryAccount(16 * MIB)
  const engine = new Engine({ hashKey: { low: 1, high: 2 }, memory })
  engine.addRegion(0, { policy: 'lru' })
  engine.addPartition(0)
  const entries = Array.from({ length: count }, (_, number) => store(engine, number, valueBytes))
  for (const entry of entries.filter((_, number) => number % 2 === 0)) engine.remove(entry)
  const maintain = (): void => {
    for (let slices = 0; slices < 100 && engine.maintain(256 * KIB); slices++);
  }
  maintain()
  memory.add('backlog', memory.limitBytes - memory.totalBytes)
  expect(memory.level).toBe('full')
  maintain()
  expect(memory.level).not.toBe('full')
})
