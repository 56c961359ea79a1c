/** Tests that the entry table and the key index return their memory when entries are removed. */

import { expect, it } from 'vitest'
import { Engine, EntryDraft, NO_ENTRY } from '../../../src/engine/engine.ts'
import { MemoryAccount } from '../../../src/kernel/memory/memory-account.ts'
import { integerBetween, SeededRandom } from '../../../src/kernel/random.ts'
import { sized } from '../../support/runner/test-size.ts'

const PARTITIONS = 16
const ENTRIES = sized(120_000, 500_000)

function openEngine() {
  const memory = new MemoryAccount(2 ** 30)
  const engine = new Engine({ hashKey: { low: 1, high: 2 }, memory })
  engine.addRegion(0, { policy: 'lru' })
  for (let partition = 0; partition < PARTITIONS; partition++) {
    engine.addPartition(partition)
    engine.setPrimary(partition, true)
  }
  const key = Buffer.alloc(4)
  const draft = Object.assign(new EntryDraft(), { regionId: 0, key, keyEnd: 4, expiresAtMs: 5000, stamp: 1 })
  const aim = (number: number): EntryDraft => {
    key.writeUInt32LE(number)
    draft.partition = number % PARTITIONS
    draft.hash = engine.hashKey(0, key, 0, 4)
    return draft
  }
  const put = (number: number): number => engine.put(aim(number))
  const find = (number: number): number => engine.find(aim(number).partition, 0, draft.hash, key, 0, 4)
  const tableBytes = (): number => {
    engine.trim()
    expect(engine.allocatedBytes).toBe(memory.held('engine'))
    return engine.stats.columnBytes + engine.stats.indexBytes
  }
  return { engine, put, find, tableBytes }
}

it('an engine that is emptied in random order returns the memory of its tables, and can be filled again', () => {
  const { engine, put, find, tableBytes } = openEngine()
  const random = new SeededRandom(1)
  const fill = (): number[] => Array.from({ length: ENTRIES }, (_, number) => put(number))
  const entries = fill()
  const fullBytes = tableBytes()
  while (entries.length > 0) {
    const at = integerBetween(random, 0, entries.length - 1)
    engine.remove(entries[at] as number)
    entries[at] = entries.at(-1) as number
    entries.pop()
    if (entries.length % 1000 === 0) engine.trim()
  }
  expect(tableBytes()).toBeLessThan(1.6 * 2 ** 20)
  // Compaction looks up the numbers of the removed entries in the released chunks.
  while (engine.compact(2 ** 20) > 0);
  expect(find(7)).toBe(NO_ENTRY)

  expect(fill().every((e, number) => e === find(number) && engine.expiresAtMs(e) === 5000)).toBe(true)
  expect(tableBytes()).toBeLessThan(fullBytes + 2 ** 20)
})

it('a full engine returns the memory of its tables as few entries displace many', () => {
  const { engine, put, tableBytes } = openEngine()
  for (let number = 0; number < ENTRIES; number++) put(number)
  for (let number = ENTRIES; engine.stats.entries > 1000; number++) {
    put(number)
    for (let evicted = 0; evicted < 1000; evicted++) engine.remove(engine.victim(0))
    engine.trim()
  }
  expect(tableBytes()).toBeLessThan(3 * 2 ** 20)
})
