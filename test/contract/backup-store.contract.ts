/** Contract tests that every implementation of `BackupStore` must pass. */

import { expect, it } from 'vitest'
import { CacheError } from '../../src/kernel/errors.ts'
import { integerBetween, SeededRandom } from '../../src/kernel/random.ts'
import { type BackupStore, readWhole } from '../../src/snapshot/backup-store.ts'

const MIB = 1024 * 1024

function bytesOf(text: string): Uint8Array {
  return new TextEncoder().encode(text)
}

/** Yields `bytes` bytes of seeded, non-repeating content, in chunks of random sizes. */
export async function* randomChunks(bytes: number, seed = 1): AsyncIterable<Uint8Array> {
  const random = new SeededRandom(seed)
  for (let left = bytes; left > 0;) {
    const piece = new Uint8Array(Math.min(left, integerBetween(random, 1, 400_000)))
    for (let i = 0; i < piece.length; i += 97) piece[i] = random.uint32()
    left -= piece.length
    yield piece
  }
}

async function* once(text: string): AsyncIterable<Uint8Array> {
  yield bytesOf(text)
}

export async function whole(content: AsyncIterable<Uint8Array>): Promise<Buffer> {
  const parts: Uint8Array[] = []
  for await (const part of content) parts.push(part)
  return Buffer.concat(parts)
}

async function names(store: BackupStore, prefix: string): Promise<string[]> {
  const found: string[] = []
  for await (const { name } of store.list(prefix)) found.push(name)
  return found.sort()
}

/** Registers the contract tests. `open` must return an empty store. */
export function backupStoreContract(open: () => Promise<BackupStore>): void {
  it('a backup store returns the content that was stored', async () => {
    const store = await open()
    expect(await store.put('a/manifest.json', once('{"whole":true}'))).toBe(14)
    expect(Buffer.from(await readWhole(store, 'a/manifest.json', 100)).toString()).toBe('{"whole":true}')
    await store.close()
  })

  it('a backup store accepts an empty object', async () => {
    const store = await open()
    expect(await store.put('empty', randomChunks(0))).toBe(0)
    expect(await whole(store.get('empty'))).toHaveLength(0)
    await store.close()
  })

  it('a backup store preserves a large multipart object byte for byte', async () => {
    const store = await open()
    const bytes = 18 * MIB + 12_345
    expect(await store.put('big/0001.part', randomChunks(bytes, 7))).toBe(bytes)
    const [kept, given] = await Promise.all([
      whole(store.get('big/0001.part')),
      whole(randomChunks(bytes, 7)),
    ])
    expect(kept.equals(given)).toBe(true)
    await store.close()
  })

  it('a backup store reports each chunk once, and only when it may be overwritten', async () => {
    const store = await open()
    const bytes = 18 * MIB + 12_345
    let reportedBytes = 0
    const onChunkDone = (chunk: Uint8Array): void => {
      reportedBytes += chunk.fill(0xee).length
    }
    await store.put('overwritten', randomChunks(bytes, 8), { onChunkDone })
    expect(reportedBytes).toBe(bytes)
    expect((await whole(store.get('overwritten'))).equals(await whole(randomChunks(bytes, 8)))).toBe(true)
    await store.close()
  })

  it('a backup store returns a byte range of an object', async () => {
    const store = await open()
    const bytes = 3 * MIB + 7
    const given = await whole(randomChunks(bytes, 9))
    await store.put('ranged', randomChunks(bytes, 9))
    for (const [from, to] of [
      [0, 10],
      [1, 2],
      [MIB, 2 * MIB + 5],
      [bytes - 3, bytes + 100],
      [5, 5],
      [bytes, bytes + 1],
    ] as const)
      expect((await whole(store.get('ranged', { from, to }))).equals(given.subarray(from, to))).toBe(true)
    expect((await whole(store.get('ranged', { from: MIB }))).equals(given.subarray(MIB))).toBe(true)
    await store.close()
  })

  it('a backup store lists objects by prefix, with their sizes', async () => {
    const store = await open()
    for (const name of ['day-2/b', 'day-1/b', 'day-1/a', 'day-10/x', 'day', 'day-1.log'])
      await store.put(name, once(name))
    expect(await names(store, '')).toEqual(['day', 'day-1.log', 'day-1/a', 'day-1/b', 'day-10/x', 'day-2/b'])
    expect(await names(store, 'day-1')).toEqual(['day-1.log', 'day-1/a', 'day-1/b', 'day-10/x'])
    expect(await names(store, 'day-1/')).toEqual(['day-1/a', 'day-1/b'])
    expect(await names(store, 'night/')).toEqual([])
    for await (const { name, bytes, modifiedMs } of store.list('')) {
      expect(bytes).toBe(name.length)
      expect(modifiedMs).toBeGreaterThan(Date.UTC(2020, 0))
    }
    await store.close()
  })

  it('put() replaces the whole content of an existing object', async () => {
    const store = await open()
    await store.put('x', once('a longer text'))
    await store.put('x', once('short'))
    expect((await whole(store.get('x'))).toString()).toBe('short')
    await store.close()
  })

  it('delete() removes objects, and ignores names that do not exist', async () => {
    const store = await open()
    await store.put('a/b/c', once('1'))
    await store.put('a/b2', once('2'))
    await store.delete(['a/b/c', 'never/was'])
    expect(await names(store, '')).toEqual(['a/b2'])
    await expect(whole(store.get('a/b/c'))).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
    await store.delete([])
    await store.close()
  })

  it('get() fails if the object does not exist', async () => {
    const store = await open()
    await expect(whole(store.get('nowhere'))).rejects.toThrow(/there is no/)
    await store.close()
  })

  it('put() stores nothing if the content stream fails', async () => {
    const store = await open()
    const broken = async function* (): AsyncIterable<Uint8Array> {
      yield* randomChunks(9 * MIB)
      throw new CacheError('OVERLOADED', 'no more')
    }
    await expect(store.put('half', broken())).rejects.toThrow('no more')
    expect(await names(store, '')).toEqual([])
    await store.close()
  })

  it('put() and get() reject with ABORTED when their signal is aborted', async () => {
    const store = await open()
    const stop = new AbortController()
    const content = async function* (): AsyncIterable<Uint8Array> {
      yield* randomChunks(9 * MIB)
      stop.abort()
      yield* randomChunks(9 * MIB)
    }
    await expect(store.put('half', content(), { signal: stop.signal })).rejects.toMatchObject({
      code: 'ABORTED',
    })
    expect(await names(store, '')).toEqual([])
    await store.put('there', once('1'))
    await expect(whole(store.get('there', { signal: stop.signal }))).rejects.toMatchObject({
      code: 'ABORTED',
    })
    await store.close()
  })

  it.each(['', '/', '../x', 'a//b', 'a/../b', '.hidden', 'a/.b', 'ü', 'a b', 'x'.repeat(600)])(
    'a backup store refuses the object name %j',
    async (name) => {
      const store = await open()
      await expect(store.put(name, once('1'))).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
      await expect(whole(store.get(name))).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
      await expect(store.delete([name])).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
      await store.close()
    },
  )
}
