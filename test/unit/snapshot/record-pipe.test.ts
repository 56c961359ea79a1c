/** Tests that `RecordPipe` limits the records in flight, and releases the buffers of compressed records. */

import { expect, it } from 'vitest'
import { CacheError } from '../../../src/kernel/errors.ts'
import type { Compression } from '../../../src/snapshot/compression.ts'
import { RecordPipe } from '../../../src/snapshot/record-pipe.ts'
import type { SnapshotStore } from '../../../src/snapshot/snapshot-store.ts'
import { RecordKind } from '../../../src/snapshot/stored-record.ts'

/** A fake compression that counts the buffers that it has returned and that are not released yet. */
class CountedCompression implements Compression {
  held = 0
  heldMax = 0
  calls = 0
  keptShare = 0.5

  async pack(raw: Uint8Array): Promise<{ bytes: Uint8Array; release: () => void }> {
    this.calls++
    this.heldMax = Math.max(this.heldMax, ++this.held)
    return { bytes: raw.slice(0, raw.length * this.keptShare), release: () => void this.held-- }
  }

  unpack(): Promise<Uint8Array> {
    return Promise.reject(new Error('not here'))
  }
}

/** A store whose writes hang until the test calls `answer` or `fail`. */
class HangingStore {
  records = 0
  readonly #answer: Promise<void>
  answer: () => void = () => {}
  fail: (error: CacheError) => void = () => {}

  constructor() {
    this.#answer = new Promise((resolve, reject) => {
      this.answer = resolve
      this.fail = reject
    })
  }

  async checkRoom(): Promise<void> {}

  async write(changes: readonly unknown[]): Promise<void> {
    await this.#answer
    this.records += changes.length
  }
}

const RECORDS = 2000

function begin(): {
  store: HangingStore
  compression: CountedCompression
  pipe: RecordPipe
  added: Promise<void>
} {
  const store = new HangingStore()
  const compression = new CountedCompression()
  // The cast is safe, because the pipe uses only `checkRoom` and `write`.
  const pipe = new RecordPipe(store as unknown as SnapshotStore, compression)
  const add = (key: string, bytes: number, dense: boolean): Promise<void> =>
    pipe.add({ key, kind: RecordKind.entries, raw: new Uint8Array(bytes), dense, framed: () => {} })
  const addAll = async (): Promise<void> => {
    // This record fills the first batch, whose write hangs.
    await add('full', 200 * 1024, true)
    for (let i = 0; i < RECORDS; i++) await add(`key-${i}`, 600, false)
  }
  return { store, compression, pipe, added: addAll() }
}

async function turns(count: number): Promise<void> {
  for (let i = 0; i < count; i++) await Promise.resolve()
}

it('RecordPipe keeps only a few records in flight while the disk hangs, even if the records are small', async () => {
  const { store, compression, pipe, added } = begin()
  await turns(20 * RECORDS)
  expect(compression.held).toBeGreaterThan(3)
  expect(compression.heldMax).toBeLessThanOrEqual(6)
  store.answer()
  await added
  await pipe.flush()
  expect(store.records).toBe(RECORDS + 1)
  expect(compression.held).toBe(0)
})

it('RecordPipe releases the buffers of compressed records when the disk fails', async () => {
  const { store, compression, pipe, added } = begin()
  const rejection = expect(added).rejects.toThrow('full')
  await turns(20 * RECORDS)
  expect(compression.held).toBeGreaterThan(3)
  store.fail(new CacheError('STORAGE_FAILED', 'the disk is full'))
  await rejection
  await pipe.end()
  await turns(100)
  expect(compression.held).toBe(0)
})

it.for([
  { keptShare: 0.85, isWorthIt: true },
  { keptShare: 0.95, isWorthIt: false },
])('RecordPipe keeps compressing only if that saves enough: %o', async ({ keptShare, isWorthIt }) => {
  const { store, compression, added } = begin()
  compression.keptShare = keptShare
  store.answer()
  await added
  expect(compression.calls > RECORDS / 4).toBe(isWorthIt)
})
