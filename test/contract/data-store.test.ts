/**
 * Tests the contract suite for data stores. The in-memory store must pass it, and stores with typical mistakes must
 * fail it.
 */

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { type DataStore, StoreRefusal, type StoreRow } from '../../src/client/stores/data-store.ts'
import { sideTableName } from '../../src/integrations/stores/store-calls.ts'
import { TaggedJson } from '../../src/integrations/stores/tagged-json.ts'
import { dataStoreContract, type MemoryDataStore, memoryStore } from '../../src/testing/index.ts'
import { never, VARIED_VALUES } from './data-store.contract.ts'

const contractOf = (store: DataStore<unknown>) =>
  dataStoreContract({ store, value: (n) => ({ n }), refused: () => {} })

describe('the in-memory store', () => {
  const store = memoryStore()
  for (const round of ['empty', 'used'])
    for (const { name, run } of contractOf(store)) it(`${name} (${round})`, run)

  it('exposes its rows, and shares no objects with its callers', async () => {
    const ada = { tags: ['a'] }
    const users = memoryStore({ seeded: ada })
    await users.write([{ key: 'written', value: ada, stamp: 1n }], never)
    ada.tags.push('b')
    for (const loaded of (await users.load(['seeded', 'written'], never)).values()) loaded.tags.push('c')
    expect(Object.fromEntries(users.rows)).toEqual({ seeded: { tags: ['a'] }, written: { tags: ['a'] } })
    users.seed({ seeded: undefined })
    expect([...users.rows.keys()]).toEqual(['written'])
  })
})

describe('the contract test suite', () => {
  type Mistake = (store: MemoryDataStore<unknown>) => Partial<DataStore<unknown>>
  const changing =
    (change: (rows: readonly StoreRow<unknown>[]) => StoreRow<unknown>[]): Mistake =>
    (store) => ({ write: (rows, signal) => store.write(change(rows), signal) })
  let counter = 0

  it.each<[string, string, Mistake]>([
    [
      'includes missing keys in the result of load',
      'load leaves out',
      (store) => ({ load: async (keys) => new Map(keys.map((key) => [key, store.rows.get(key)])) }),
    ],
    ['skips deletes', 'deletes the row', changing((rows) => rows.filter((row) => row.value !== undefined))],
    ['writes only the first 100 rows of a batch', '500 rows', changing((rows) => rows.slice(0, 100))],
    [
      'ignores the stamps that order writes',
      'lower stamp',
      changing((rows) => rows.map((row) => ({ ...row, stamp: BigInt(++counter) }))),
    ],
    [
      'loses precision by converting write stamps to numbers',
      'replaces its row',
      changing((rows) => rows.map((row) => ({ ...row, stamp: BigInt(Number(row.stamp)) }))),
    ],
    [
      'forgets the write stamp of a deleted row',
      'keeps its stamp',
      (store) => ({
        async write(rows, signal) {
          await store.write(
            rows.filter((row) => row.value !== undefined),
            signal,
          )
          for (const { key, value } of rows) if (value === undefined) store.seed({ [key]: undefined })
        },
      }),
    ],
    [
      'does not compare the stamp and write the row atomically',
      'concurrent writes',
      (store) => {
        const stamps = new Map<string, bigint>()
        return {
          async write(rows) {
            const newer = await Promise.resolve(
              rows.filter(({ key, stamp }) => stamp > (stamps.get(key) ?? 0n)),
            )
            for (const { key, value, stamp } of newer) {
              store.seed({ [key]: value })
              stamps.set(key, stamp)
            }
          },
        }
      },
    ],
    ['always returns the same generation number', 'greater one', () => ({ generation: async () => 1 })],
    [
      'returns a new generation number to the same owner',
      'keeps its generation',
      () => ({ generation: async () => ++counter }),
    ],
    [
      'reports a refused row as a generic error',
      'StoreRefusal',
      (store) => ({
        write: (rows, signal) => store.write(rows, signal).catch(() => Promise.reject(new Error('failed'))),
      }),
    ],
  ])('catches a store that %s', async (_, rule, mistake) => {
    const store = memoryStore()
    const failed: string[] = []
    for (const { name, run } of contractOf({ ...store, ...mistake(store) }))
      await run().catch(() => failed.push(name))
    expect(failed).toContainEqual(expect.stringContaining(rule))
  })

  it('omits the tests of write ordering for a store that lacks the optional generation() method', async () => {
    const store = memoryStore()
    const write: DataStore<unknown>['write'] = async (rows) =>
      store.seed(Object.fromEntries(rows.map(({ key, value }) => [key, value])))
    const tests = dataStoreContract({ store: { load: store.load, write }, value: (n) => n })
    expect(tests).toHaveLength(5)
    for (const { run } of tests) await run()
    expect(() => contractOf({ load: store.load })).toThrow('method write')
  })
})

describe('values that a store encodes as JSON', () => {
  const json = new TaggedJson<unknown>('the table')
  const copy = (value: unknown): unknown => json.read('k', json.write('k', value))

  it('read back as they were written', async () => {
    for (const value of VARIED_VALUES) expect(copy(value)).toStrictEqual(value)
    const key = fc.oneof(fc.string(), fc.constantFrom('$date', '$msgpack', '\0'))
    const values = fc.anything({
      key,
      withBigInt: true,
      withDate: true,
      withMap: true,
      withTypedArray: true,
      stringUnit: 'binary',
    })
    await fc.assert(fc.property(values, (value) => void expect(copy([value])).toEqual([value])))
  })

  it('remain plain JSON except for the fields that need a type tag', () => {
    expect(json.write('k', { name: 'Ada', since: new Date(0), visits: 1n, gone: undefined })).toBe(
      '{"name":"Ada","since":{"$date":"1970-01-01T00:00:00.000Z"},"visits":{"$bigint":"1"}}',
    )
  })

  it('cause an error that names the row if they cannot be written or read', () => {
    expect(() => json.write('k', { run() {} })).toThrow(StoreRefusal)
    expect(() => json.read('k', '{"$bigint":"x"}')).toThrow('the row "k" of the table')
  })
})

it('tables whose long names differ only at the end get distinct names for their auxiliary tables', () => {
  const names = ['1', '2'].map((end) => sideTableName('a'.repeat(62) + end, 'generations', 63))
  expect(names.map((name) => name.length)).toEqual([63, 63])
  expect(names[0]).not.toBe(names[1])
})
