/**
 * Defines which calls the application makes in one benchmark workload, and at what pace. Values are random bytes, which
 * do not compress.
 */

import { randomBytes } from 'node:crypto'
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import type { Client } from './clients.ts'
import { MixedTraffic } from './mixed-traffic.ts'

export type Pace =
  /** Each client keeps `calls` calls in flight, and starts a new call whenever a call returns. */
  | { readonly kind: 'closed'; readonly calls: number }
  /** Each client starts `calls` new calls on every tick of a 1 ms timer, without waiting for earlier calls. */
  | { readonly kind: 'arriving'; readonly calls: number }
  /**
   * Each client starts `calls` calls in every event-loop turn, and the application computes for the rest of that turn.
   */
  | { readonly kind: 'busy'; readonly calls: number; readonly computeMs: number }

const MSET_KEYS_MAX = 100

export interface Row {
  readonly title: string
  readonly call:
    | 'get'
    | 'mget'
    | 'set'
    | 'mset'
    | 'miss'
    | 'taggedMiss'
    | 'invalidateTag'
    | 'readAside'
    | 'overwrite'
  readonly valueBytes: number
  /**
   * The number of keys. Single-key calls and `mset` cycle through the keys, and `mget` uses all keys. Workloads that measure
   * cache misses use a new key for every call instead. In the workload that measures invalidations, each entry is
   * tagged with its own key.
   */
  readonly keys: number
  /** How many keys are stored before a workload of mixed sizes, for which `valueBytes` is the median. */
  readonly storedKeys?: number
  readonly pace: Pace
  /**
   * Selects a single client to make the calls, instead of all clients of the application. `pipelined` selects a single
   * client that batches its calls.
   */
  readonly clients?: 'one' | 'pipelined'
}

/** Makes one call of one client. */
export type Caller = () => Promise<unknown>

const STORES_AT_ONCE = 10
const TAGGED_AT_ONCE = 1000

export class Workload {
  readonly mixed: MixedTraffic
  readonly #row: Row
  readonly #clients: readonly Client[]
  readonly #value: Buffer
  readonly #keys: string[]
  #calls = 0

  private constructor(row: Row, clients: readonly Client[]) {
    this.#row = row
    this.#clients = clients
    this.#value = randomBytes(row.valueBytes)
    this.mixed = new MixedTraffic(row.keys, row.valueBytes)
    this.#keys = Array.from(
      { length: row.storedKeys === undefined ? row.keys : 1 },
      (_, at) => `${row.call}:${row.valueBytes}:${at}`,
    )
  }

  /** Creates the workload, and stores the entries that it will read or invalidate. */
  static async prepare(row: Row, clients: readonly Client[]): Promise<Workload> {
    const workload = new Workload(row, clients)
    const missing = row.call === 'get' || row.call === 'mget' ? [...workload.#keys] : []
    while (missing.length > 0)
      await Promise.all(missing.splice(0, STORES_AT_ONCE).map((key) => clients[0]?.set(key, workload.#value)))
    const tagged = row.call === 'invalidateTag' ? [...workload.#keys] : []
    while (tagged.length > 0)
      await Promise.all(tagged.splice(-TAGGED_AT_ONCE).map((key) => clients[0]?.setTagged?.(key, key)))
    await workload.mixed.fill(clients[0] as Client, row.storedKeys ?? 0)
    return workload
  }

  get callers(): Caller[] {
    return this.#clients.map((client) => () => this.#call(client, this.#calls++))
  }

  async #call(client: Client, index: number): Promise<unknown> {
    const key = this.#keys[index % this.#keys.length] as string
    switch (this.#row.call) {
      case 'get':
        return this.#check(await client.get(key))
      case 'mget':
        return (await client.mget(this.#keys)).map((found) => this.#check(found))
      case 'set':
        return client.set(key, this.#value)
      case 'mset': {
        const from = (index * MSET_KEYS_MAX) % this.#keys.length
        return client.mset(this.#keys.slice(from, from + MSET_KEYS_MAX).map((each) => [each, this.#value]))
      }
      case 'miss':
        return client.getOrSet(`miss:${index}`, this.#value, [])
      case 'taggedMiss':
        return client.getOrSet(`tagged:${index}`, this.#value, [`tag:${index}`])
      case 'invalidateTag':
        return client.invalidateTag(key)
      case 'readAside':
        return this.mixed.readAside(client)
      case 'overwrite':
        return this.mixed.overwrite(client)
    }
  }

  /**
   * Checks a value that was read. Only the length and the last byte are compared, because a full comparison would add
   * to the measured time.
   */
  #check(found: Uint8Array | null | undefined): void {
    if (found?.length !== this.#value.length || found.at(-1) !== this.#value.at(-1))
      throw new Error(`${this.#row.title}: a value is not what was stored`)
  }
}

/**
 * Makes calls for `ms` milliseconds, but at least one call, and waits for all calls to finish.
 * @returns the duration of each call in milliseconds
 */
export async function runCalls(clients: readonly Caller[], pace: Pace, ms: number): Promise<number[]> {
  const untilMs = performance.now() + ms
  const times: number[] = []
  const timed = async (call: Caller): Promise<void> => {
    const startMs = performance.now()
    await call()
    times.push(performance.now() - startMs)
  }
  const repeated = async (call: Caller): Promise<void> => {
    do await timed(call)
    while (performance.now() < untilMs)
  }
  const callers = clients.flatMap((client) => new Array<Caller>(pace.calls).fill(client))
  if (pace.kind === 'closed') await Promise.all(callers.map(repeated))
  else {
    const calls: Promise<void>[] = []
    do {
      calls.push(...callers.map(timed))
      await (pace.kind === 'busy' ? computeInNextTurn(pace.computeMs) : sleep(1))
    } while (performance.now() < untilMs)
    await Promise.all(calls)
  }
  return times
}

/**
 * Blocks the CPU for `ms` in the next event-loop turn, after any work that a client has deferred to the end of the
 * current turn.
 */
async function computeInNextTurn(ms: number): Promise<void> {
  await nextTurn()
  await new Promise((resolve) => process.nextTick(resolve))
  const untilMs = performance.now() + ms
  while (performance.now() < untilMs);
}
