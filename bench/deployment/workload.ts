/** What an application calls in one row of a benchmark, and when. Values are random bytes, which do not compress. */

import { randomBytes } from 'node:crypto'
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import type { Client } from './clients.ts'

export type Pace =
  /** Each client has so many calls under way, and makes the next when one returns. */
  | { readonly kind: 'closed'; readonly calls: number }
  /** So many calls arrive after each timer of 1 ms, whether or not earlier ones have returned. */
  | { readonly kind: 'arriving'; readonly calls: number }
  /** So many calls arrive in each turn of the event loop, and the application computes for the rest of it. */
  | { readonly kind: 'busy'; readonly calls: number; readonly computeMs: number }

export interface Row {
  readonly title: string
  readonly call: 'get' | 'mget' | 'set' | 'mset' | 'miss' | 'taggedMiss' | 'invalidateTag'
  readonly valueBytes: number
  /** Single calls use these in turn, and a batch has them all. Misses never repeat a key. For invalidations, each key is its own tag. */
  readonly keys: number
  readonly pace: Pace
  /** Which clients of the application make the calls; by default all. `pipelined` is one that sends its calls together. */
  readonly clients?: 'one' | 'pipelined'
}

/** Makes one call of one client. */
export type Caller = () => Promise<unknown>

const STORES_AT_ONCE = 10
const TAGGED_AT_ONCE = 1000

export class Workload {
  readonly #row: Row
  readonly #clients: readonly Client[]
  readonly #value: Buffer
  readonly #keys: string[]
  #calls = 0

  private constructor(row: Row, clients: readonly Client[]) {
    this.#row = row
    this.#clients = clients
    this.#value = randomBytes(row.valueBytes)
    this.#keys = Array.from({ length: row.keys }, (_, at) => `${row.call}:${row.valueBytes}:${at}`)
  }

  /** Stores what the row reads or invalidates. */
  static async prepare(row: Row, clients: readonly Client[]): Promise<Workload> {
    const workload = new Workload(row, clients)
    const missing = row.call === 'get' || row.call === 'mget' ? [...workload.#keys] : []
    while (missing.length > 0)
      await Promise.all(missing.splice(0, STORES_AT_ONCE).map((key) => clients[0]?.set(key, workload.#value)))
    const tagged = row.call === 'invalidateTag' ? [...workload.#keys] : []
    while (tagged.length > 0)
      await Promise.all(tagged.splice(-TAGGED_AT_ONCE).map((key) => clients[0]?.setTagged?.(key, key)))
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
      case 'mset':
        return client.mset(this.#keys.map((each) => [each, this.#value]))
      case 'miss':
        return client.getOrSet(`miss:${index}`, this.#value, [])
      case 'taggedMiss':
        return client.getOrSet(`tagged:${index}`, this.#value, [`tag:${index}`])
      case 'invalidateTag':
        return client.invalidateTag(key)
    }
  }

  /** Only the length and the last byte, because the check is part of the measured time. */
  #check(found: Uint8Array | null | undefined): void {
    if (found?.length !== this.#value.length || found.at(-1) !== this.#value.at(-1))
      throw new Error(`${this.#row.title}: a value is not what was stored`)
  }
}

/** Makes calls for `ms`, at least one, and waits for them. @returns the milliseconds that each took */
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

/** What a client has put off until the end of this turn runs first. */
async function computeInNextTurn(ms: number): Promise<void> {
  await nextTurn()
  await new Promise((resolve) => process.nextTick(resolve))
  const untilMs = performance.now() + ms
  while (performance.now() < untilMs);
}
