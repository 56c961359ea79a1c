/**
 * The client application of `bench overhead`. Each build gets a separate process, so that V8 optimizes the calls for
 * that build alone.
 */

import { SeededRandom } from '../../src/kernel/random.ts'
import { nowMs } from '../../test/harness/monotonic.ts'
import { connectRingcache } from '../peers/clients/ringcache.ts'
import { makeDataSet, type UserRecord } from '../peers/records.ts'
import { zipf } from '../peers/workload.ts'

/** The parent's request to run one time slice. The number is the slice's length in milliseconds. */
export type TurnRequestMs = number
export interface Turn {
  readonly calls: number
  readonly ms: number
  readonly cpuUs: number
}

const KEYS = 20_000
const CONCURRENCY = 256
const LOAD_ATTEMPTS = 5
const DRAWS = 2 ** 18
/** One call in this many is an update, as in YCSB workload B. */
const UPDATE_EVERY = 20

const [build = '', ...addresses] = process.argv.slice(2)
const { keys, records } = makeDataSet(KEYS)
const draws = Uint32Array.from({ length: DRAWS }, zipf(KEYS, new SeededRandom(1)))
const cache = await connectRingcache<UserRecord>(addresses, build)
const entries = keys.map((key, at) => [key, records[at] as UserRecord] as const)
// A cluster that has just started may refuse writes, so the entries are stored with retries.
for (let attempt = 1; ; attempt++) {
  try {
    await cache.mset(entries)
    break
  } catch (error) {
    if (attempt === LOAD_ATTEMPTS) throw error
  }
}
let calls = 0

async function work(untilMs: number): Promise<void> {
  while (nowMs() < untilMs) {
    const at = draws[++calls % DRAWS] as number
    const key = keys[at] as string
    const record = records[at] as UserRecord
    if (calls % UPDATE_EVERY === 0) await cache.set(key, record)
    else if ((await cache.get(key))?.id !== record.id) throw new Error(`${key} is not what was stored`)
  }
}

async function turn(ms: TurnRequestMs): Promise<void> {
  const [startMs, before, cpu] = [nowMs(), calls, process.cpuUsage()]
  await Promise.all(Array.from({ length: CONCURRENCY }, () => work(startMs + ms)))
  const { user, system } = process.cpuUsage(cpu)
  process.send?.({ calls: calls - before, ms: nowMs() - startMs, cpuUs: user + system } satisfies Turn)
}

process.on('message', (ms: TurnRequestMs) => void turn(ms))
process.once('disconnect', () => process.exit())
process.send?.('ready')
