/** Tests for the guarantees that ringcache's built-in data stores give in addition to the public contract. */

import { once } from 'node:events'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { expect, it } from 'vitest'
import type { DataStore } from '../../src/client/stores/data-store.ts'
import { dataStoreContract } from '../../src/testing/index.ts'

export const never: AbortSignal = new AbortController().signal

const cycle: unknown[] = []
cycle.push(cycle)

export const VARIED_VALUES: readonly unknown[] = [
  ...[null, false, 0, -0, 1e300, Number.NaN, 2n ** 70n, '', 'null', 'a\0b', '\ud800', `"\\'{,}😀`],
  ...[new Date(0), Buffer.from([0, 255]), new Uint8Array([1]), new Map([[1, new Set([2])]]), cycle],
  { z: 1, a: [undefined, { $date: 'no date' }], since: new Date(1), bytes: Buffer.from('x') },
]

/**
 * Registers the contract tests for a key-value store.
 * @param open returns a store that uses the key-value table with the given name
 */
export function keyValueStoreContract(open: (table: string) => Required<DataStore<unknown>>): void {
  const contract = dataStoreContract({ store: open('contract'), value: (n) => ({ n }), refused: () => {} })
  for (const { name, run } of contract) it(name, run)

  it('the store writes and loads values of all types, and keys with special characters', async () => {
    const store = open('varied')
    const rows = VARIED_VALUES.map((value, i) => ({ key: `${i}'";\\{,}😀 `, value, stamp: 2n ** 128n - 1n }))
    rows.push({ key: 'NULL', value: 1, stamp: 1n }, { key: 'k'.repeat(1024), value: 2, stamp: 1n })
    await store.write(rows, never)
    const loaded = await store.load([...rows.map((row) => row.key), 'a\0'], never)
    expect(loaded).toStrictEqual(new Map(rows.map(({ key, value }) => [key, value])))
  })

  it('the store writes a batch of values of several MiB each', async () => {
    const store = open('varied')
    const rows = ['a', 'b', 'c', 'd'].map((key) => ({ key, value: key.repeat(5 << 20), stamp: 1n }))
    await store.write(rows, never)
    const loaded = await store.load(['a', 'b', 'c', 'd'], never)
    expect(rows.map(({ key, value }) => loaded.get(key) === value)).toEqual([true, true, true, true])
  })

  it('the store writes nothing once the abort signal has fired', async () => {
    const store = open('varied')
    const writing = store.write([{ key: 'aborted', value: 1, stamp: 1n }], AbortSignal.abort())
    await expect(writing).rejects.toMatchObject({ code: 'ABORTED' })
    expect((await store.load(['aborted'], never)).size).toBe(0)
  })
}

/** Asserts that aborting the signal ends a `load` call even if the server never answers. */
export async function expectAbortOnSilence(open: (port: number) => DataStore<unknown>): Promise<void> {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const caller = new AbortController()
  const loading = open((server.address() as AddressInfo).port).load(['1'], caller.signal)
  const [socket] = (await once(server, 'connection')) as [Socket]
  caller.abort()
  await expect(loading).rejects.toMatchObject({ code: 'ABORTED' })
  socket.destroy()
  server.close()
}

/** Matches a CONFIGURATION error with this text. */
export function configurationError(text: RegExp): object {
  return { code: 'CONFIGURATION', message: expect.stringMatching(text) }
}
