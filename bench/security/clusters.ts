/**
 * Compares two clusters that differ in one setting, under the same load. The load switches between the clusters several
 * times a second, because the speed of a shared machine varies from second to second by more than the measured
 * difference. Each pass starts new nodes, since V8 does not optimize the same code equally well each time.
 */

import { SeededRandom } from '../../src/kernel/random.ts'
import { nowMs } from '../../test/harness/monotonic.ts'
import { median } from '../../test/harness/statistics.ts'
import { connectRingcache, type RingcacheClient } from '../peers/clients/ringcache.ts'
import { type DataSet, makeDataSet, type UserRecord } from '../peers/records.ts'
import { type RingcacheSettings, startRingcache } from '../peers/servers/ringcache.ts'
import { zipf } from '../peers/workload.ts'

/** The node and client configuration of one of the two compared clusters. */
export interface Variant {
  readonly name: string
  readonly settings: RingcacheSettings
  /** Environment variables of the client. */
  readonly variables: Readonly<Record<string, string>>
}

export interface Load {
  readonly passes: number
  readonly seconds: number
  readonly keys: number
  readonly portBase: number
}

export const PLAIN: Variant = { name: 'plain', settings: {}, variables: {} }
const CONCURRENCY = 256
const WARMUP_SECONDS = 6
const TURN_MS = 100
const PORTS_APART = 10
const DRAWS = 2 ** 18
/** One call in this many is an update, as in YCSB workload B. */
const UPDATE_EVERY = 20

/** Returns the fraction of throughput that `other` loses compared with `base`, as the median of all passes. */
export async function costOf(base: Variant, other: Variant, load: Load): Promise<number> {
  const data = makeDataSet(load.keys)
  const costs: number[] = []
  for (let pass = 0; pass < load.passes; pass++) {
    await using first = await loadedCluster(base, load.portBase, data)
    await using second = await loadedCluster(other, load.portBase + PORTS_APART, data)
    await inTurns(first, second, WARMUP_SECONDS)
    const [before, after] = await inTurns(first, second, load.seconds)
    costs.push(1 - after / before)
    console.log(`${base.name} ${shown(before)} op/s, ${other.name} ${shown(after)} op/s`)
  }
  return median(costs)
}

interface LoadedCluster extends AsyncDisposable {
  /** Runs the load for one time slice, and returns the calls per second. */
  turn(): Promise<number>
}

/** Runs the load on the two clusters in alternating time slices, and returns each cluster's calls per second. */
async function inTurns(
  first: LoadedCluster,
  second: LoadedCluster,
  seconds: number,
): Promise<[number, number]> {
  const turns = (1000 * seconds) / TURN_MS
  const rates: [number, number] = [0, 0]
  for (let turn = 0; turn < turns; turn++) {
    rates[0] += (await first.turn()) / turns
    rates[1] += (await second.turn()) / turns
  }
  return rates
}

async function loadedCluster(variant: Variant, port: number, data: DataSet): Promise<LoadedCluster> {
  const servers = await startRingcache(port, variant.settings)
  let cache: RingcacheClient<UserRecord> | undefined
  const close = async (): Promise<void> => {
    await cache?.close()
    await servers.stop()
  }
  Object.assign(process.env, variant.variables)
  try {
    cache = await connectRingcache<UserRecord>(servers.addresses)
    await cache.mset(data.keys.map((key, at) => [key, data.records[at] as UserRecord]))
    return { turn: turnsOf(cache, data), [Symbol.asyncDispose]: close }
  } catch (error) {
    await close()
    throw error
  } finally {
    for (const name of Object.keys(variant.variables)) delete process.env[name]
  }
}

function turnsOf(cache: RingcacheClient<UserRecord>, { keys, records }: DataSet): LoadedCluster['turn'] {
  const draws = Uint32Array.from({ length: DRAWS }, zipf(keys.length, new SeededRandom(1)))
  let calls = 0
  const work = async (untilMs: number): Promise<void> => {
    while (nowMs() < untilMs) {
      const at = draws[++calls % DRAWS] as number
      const key = keys[at] as string
      const record = records[at] as UserRecord
      if (calls % UPDATE_EVERY === 0) await cache.set(key, record)
      else if ((await cache.get(key))?.id !== record.id) throw new Error(`${key} is not what was stored`)
    }
  }
  return async () => {
    const [startMs, before] = [nowMs(), calls]
    await Promise.all(Array.from({ length: CONCURRENCY }, () => work(startMs + TURN_MS)))
    return (1000 * (calls - before)) / (nowMs() - startMs)
  }
}

function shown(rate: number): string {
  return Math.round(rate).toLocaleString('en-US')
}
