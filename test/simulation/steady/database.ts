/** The database behind loaders and stores. Each call takes the same time, and any number of calls can run at once. */

import type { DataStore } from '../../../src/client/stores/data-store.ts'
import type { Scheduler } from '../../../src/kernel/scheduler.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { memoryStore } from '../../../src/testing/memory-data-store.ts'
import { busyKeys, type Workload } from './workload.ts'

export class Database {
  /** Counts, for each key, the loads that have found a value. */
  readonly loads: Map<string, number> = new Map()
  readonly store: DataStore<unknown>
  readonly #scheduler: Scheduler
  readonly #loadMs: number
  readonly #value: Uint8Array

  constructor(scheduler: Scheduler, workload: Workload, value: Uint8Array) {
    this.#scheduler = scheduler
    this.#loadMs = workload.loadMs
    this.#value = value
    const rows = memoryStore<unknown>(
      Object.fromEntries(busyKeys(workload, 'value').map((key) => [key, value])),
    )
    const load: DataStore<unknown>['load'] = async (keys, ...others) => {
      await this.work()
      const found = await rows.load(keys, ...others)
      this.#count(found.keys())
      return found
    }
    const write: DataStore<unknown>['write'] = async (...args) => {
      await this.work()
      return rows.write(...args)
    }
    this.store = workload.store === 'read-through' ? { load } : { load, write, generation: rows.generation }
  }

  /** The loader of `getOrSet`, which finds a value for every key. */
  async load(keys: readonly string[]): Promise<Uint8Array[]> {
    await this.work()
    this.#count(keys)
    return keys.map(() => this.#value)
  }

  async work(): Promise<undefined> {
    await sleep(this.#scheduler, this.#loadMs)
  }

  #count(keys: Iterable<string>): void {
    for (const key of keys) this.loads.set(key, (this.loads.get(key) ?? 0) + 1)
  }
}
