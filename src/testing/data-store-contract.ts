/**
 * Contract tests that check a `DataStore` for the behaviour on which a region relies. They run in any test framework.
 *
 * Each test uses its own keys, and writes with stamps (row version numbers) that exceed the stamps of all earlier runs.
 * The tests can therefore share a database table, and run on it repeatedly.
 */

import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { type DataStore, StoreRefusal } from '../client/stores/data-store.ts'
import { invalidArgument } from '../kernel/errors.ts'
import { refuseUnknown } from '../kernel/option-checks.ts'

export interface DataStoreContractOptions<V> {
  /** The store to test. It must implement `write`, and use a table that is reserved for tests. */
  readonly store: DataStore<V>
  /** Returns a distinct value for each integer `n` from 1 upwards, in the form in which `load` returns it. */
  value(n: number): V
  /** Returns a distinct key for each integer `n` from 1 to 20,000. The default is `String(n)`. */
  key?(n: number): string
  /** A value that the database refuses to store. If this is omitted, the tests of refused writes are skipped. */
  readonly refused?: V
}

export interface DataStoreTest {
  readonly name: string
  /** Runs the test, and rejects if the store violates the contract. */
  readonly run: () => Promise<void>
}

/**
 * A row to write. Small numbers stand in for its key, its value and its stamp (row version). An undefined value deletes
 * the row.
 */
type Write = readonly [key: number, value: number | undefined, stamp: number]

/** The helpers through which one test accesses the store. */
interface Trial {
  write(...rows: Write[]): Promise<void>
  /** Loads the keys numbered 1, 2, 3 and so on, and asserts that they have these values. */
  expect(...values: (number | undefined)[]): Promise<void>
  writeRefused(key: number, stamp: number): Promise<void>
  generation(owner: string): Promise<number>
}

type Rules = Readonly<Record<string, (trial: Trial) => Promise<void>>>

const KEYS_PER_TEST = 1_000
const CALL_MS_MAX = 60_000
/**
 * The tests build their row version numbers (stamps) by shifting the result of `store.generation` left by this many
 * bits. The numbers are deliberately huge, to catch a store that keeps them in a double or a 64-bit integer.
 */
const GENERATION_SHIFT = 96n

const BASICS: Rules = {
  'load leaves out keys that have no row': async ({ write, expect }) => {
    await write([2, 1, 1])
    await expect(undefined, 1, undefined)
  },
  'a write replaces its row and no other': async ({ write, expect }) => {
    await write([1, 1, 1], [2, 2, 1])
    await expect(1, 2)
    await write([1, 3, 2])
    await expect(3, 2)
  },
  'an undefined value deletes the row, if there is one': async ({ write, expect }) => {
    await write([1, 1, 1], [2, 2, 1])
    await write([1, undefined, 2], [2, 3, 2], [3, undefined, 2])
    await expect(undefined, 3, undefined)
    await write([1, 4, 3])
    await expect(4, 3)
  },
  'a write can be repeated': async ({ write, expect }) => {
    await write([2, 2, 1])
    for (let i = 0; i < 2; i++) await write([1, 1, 2], [2, undefined, 2])
    await expect(1, undefined)
  },
  'a batch of 500 rows is written and loaded': async ({ write, expect }) => {
    const numbers = upTo(500)
    await write(...numbers.map((n): Write => [n, n, 1]))
    await expect(...numbers)
  },
}

const REFUSALS: Rules = {
  'rejected data throws StoreRefusal, and leaves the row and its stamp': async ({
    write,
    writeRefused,
    expect,
  }) => {
    await write([1, 1, 1])
    await assert.rejects(writeRefused(1, 3), StoreRefusal)
    await expect(1)
    await write([1, 2, 2])
    await expect(2)
  },
}

const STAMPS: Rules = {
  'a row with a lower stamp is ignored, and the rest of its batch is not': async ({ write, expect }) => {
    await write([1, 1, 9], [2, 2, 10], [3, 3, 10])
    await write([1, 4, 10], [2, 5, 9], [3, undefined, 9])
    await expect(4, 2, 3)
  },
  'a deleted row keeps its stamp, even if it never existed': async ({ write, expect }) => {
    await write([1, 1, 1])
    await write([1, undefined, 3], [2, undefined, 3])
    await write([1, 2, 2], [2, 2, 2])
    await expect(undefined, undefined)
  },
  'of concurrent writes, the one with the greatest stamp stays': async ({ write, expect }) => {
    const keys = upTo(20)
    const newest = (key: number): number | undefined => (key % 2 === 0 ? undefined : 8)
    await Promise.all(
      [3, 8, 1, 6, 7, 2, 5, 4].map((stamp) => {
        const rows = keys.map((key): Write => [key, stamp === 8 ? newest(key) : stamp, stamp])
        return write(...(stamp % 2 === 0 ? rows : rows.reverse()))
      }),
    )
    await expect(...keys.map(newest))
  },
  'an owner keeps its generation, and a new owner gets a greater one': async ({ generation }) => {
    const [first, second] = [randomUUID(), randomUUID()]
    const earlier = await generation(first)
    assert.ok(Number.isInteger(earlier) && earlier >= 1, `${earlier} is not a whole number from 1`)
    assert.ok((await generation(second)) > earlier, 'the second owner did not get a greater generation')
    assert.equal(await generation(first), earlier)
  },
  'owners that ask at the same time get one generation each': async ({ generation }) => {
    const owners = upTo(3).map(() => randomUUID())
    const answers = await Promise.all([...owners, ...owners].map(generation))
    assert.deepEqual(answers.slice(0, owners.length), answers.slice(owners.length))
    assert.equal(new Set(answers).size, owners.length, 'two owners got the same generation')
  },
}

/**
 * Returns the tests that apply to a store: `for (const { name, run } of dataStoreContract(options)) test(name, run)`.
 * If the store implements `generation`, the tests also check that it ignores outdated writes.
 * @throws CacheError INVALID_ARGUMENT for a store without `write`
 */
export function dataStoreContract<V>(options: DataStoreContractOptions<V>): DataStoreTest[] {
  if (typeof options.store?.write !== 'function')
    throw invalidArgument('dataStoreContract needs a store with the method write')
  refuseUnknown(options, ['store', 'value', 'key', 'refused'], 'dataStoreContract')
  const rules = {
    ...BASICS,
    ...(options.store.generation === undefined ? {} : STAMPS),
    ...(options.refused === undefined ? {} : REFUSALS),
  }
  return Object.entries(rules).map(([name, rule], index) => ({
    name,
    run: async () => rule(await startTrial(options, index * KEYS_PER_TEST)),
  }))
}

async function startTrial<V>(options: DataStoreContractOptions<V>, keysBefore: number): Promise<Trial> {
  const { store } = options
  const signal = (): AbortSignal => AbortSignal.timeout(CALL_MS_MAX)
  const keyOf = (n: number): string => options.key?.(keysBefore + n) ?? String(keysBefore + n)
  const valueAt = (n: number | undefined): V | undefined => (n === undefined ? undefined : options.value(n))
  const generation = async (owner: string): Promise<number> =>
    (await store.generation?.(owner, signal())) ?? 1
  const base = BigInt(await generation(randomUUID())) << GENERATION_SHIFT
  const stampOf = (n: number): bigint => base + BigInt(n)
  return {
    generation,
    async write(...rows) {
      const written = rows.map(([key, n, stamp]) => ({
        key: keyOf(key),
        value: valueAt(n),
        stamp: stampOf(stamp),
      }))
      await store.write?.(written, signal())
    },
    async writeRefused(key, stamp) {
      await store.write?.([{ key: keyOf(key), value: options.refused, stamp: stampOf(stamp) }], signal())
    },
    async expect(...values) {
      const rows = values.map((n, i) => [keyOf(i + 1), valueAt(n)] as const)
      const loaded = await store.load(
        rows.map(([key]) => key),
        signal(),
      )
      // The actual and the expected rows are cloned to give them the same prototypes. Under Jest, the prototypes would
      // differ, because the database driver and the test create their objects in different realms.
      const expected = new Map(rows.filter(([, value]) => value !== undefined))
      assert.deepEqual(structuredClone(new Map(loaded)), structuredClone(expected))
    },
  }
}

function upTo(count: number): number[] {
  return Array.from({ length: count }, (_, i) => i + 1)
}
