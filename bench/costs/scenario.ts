/** Defines what a scenario of the table of costs consists of, and the data that all scenarios share. */

import type { Cache, ConnectOptions } from '../../src/index.ts'
import type { NodeOptions, TestCluster, TestRegion } from '../../src/testing/index.ts'
import type { Testing } from './function-calls.ts'

/** The running cluster of a scenario. Its region already holds the entries `key:0` to `key:{entries - 1}`. */
export interface World {
  readonly testing: Testing
  readonly cluster: TestCluster
  /** The first of `clients`. */
  readonly cache: Cache
  readonly clients: readonly Cache[]
  /** Counts a call of a loader or a store, and returns the loaded value. */
  load(): typeof VALUE
  wait(ms: number): Promise<void>
  /** Waits until the condition holds. */
  until(condition: () => boolean): Promise<void>
  /** Waits until each node has completed a further snapshot. */
  nextSnapshots(): Promise<void>
}

export interface Work {
  /** The number of entries that the region starts with. Default 600. */
  readonly entries?: number
  readonly region?: Omit<TestRegion, 'name'>
  readonly node?: Partial<NodeOptions>
  readonly client?: ConnectOptions
  /** Runs before the counting begins. */
  prepare?(world: World): Promise<unknown>
  run(world: World): Promise<unknown>
}

export interface Conditions {
  /** Whether other entries have filled the memory of the nodes. */
  readonly isFull?: true
  readonly hasManyClients?: true
  /** Whether a further client reads 20 keys a second meanwhile. */
  readonly hasLightTraffic?: true
}

export type Scenario = Work & Conditions

export const ENTRIES = 600
export const VALUE: { name: string; text: string } = { name: 'Ada', text: 'x'.repeat(200) }
const KEYS_PER_BATCH = 200

export function times<T>(count: number, make: (index: number) => T): T[] {
  return Array.from({ length: count }, (_, index) => make(index))
}

export function keysOf(prefix: string, count: number): string[] {
  return times(count, (index) => `${prefix}:${index}`)
}

/** Returns one of the first `count` keys of the region. Consecutive numbers give keys that are spread evenly. */
export function anyKey(number: number, count: number = ENTRIES): string {
  return `key:${(Math.imul(number, 2654435761) >>> 4) % count}`
}

export async function inTurn(count: number, run: (index: number) => Promise<unknown>): Promise<void> {
  for (let index = 0; index < count; index++) await run(index)
}

export function inBatches(keys: readonly string[], run: (keys: string[]) => Promise<unknown>): Promise<void> {
  const batchOf = (index: number): string[] =>
    keys.slice(index * KEYS_PER_BATCH, (index + 1) * KEYS_PER_BATCH)
  return inTurn(Math.ceil(keys.length / KEYS_PER_BATCH), (index) => run(batchOf(index)))
}

export function write(
  cache: Cache,
  keys: readonly string[],
  options: Parameters<Cache['mset']>[1] = {},
  value: unknown = VALUE,
): Promise<void> {
  return inBatches(keys, (batch) =>
    cache.mset(
      batch.map((key) => [key, value] as const),
      options,
    ),
  )
}
