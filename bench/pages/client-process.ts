/**
 * The client application of `bench pages`. Each system under test gets a separate process, with its own heap and
 * compiled code.
 */

import { isDeepStrictEqual } from 'node:util'
import { Redis } from 'ioredis6'
import { nowMs } from '../../test/harness/monotonic.ts'
import { serveMethods } from '../../test/harness/remote-process.ts'
import { connectRingcache } from '../peers/clients/ringcache.ts'
import { startProfile } from '../peers/profile.ts'
import { VALUES, type Value, type ValueName } from './values.ts'

export type Call = 'set' | 'get'

export interface Turn {
  readonly calls: number
  readonly ms: number
  readonly cpuUs: number
}

export interface Methods {
  /** Connects the ringcache client of `build`, or ioredis if `build` is undefined. `portable` refuses native code. */
  connect: {
    params: { build: string | undefined; addresses: readonly string[]; portable: boolean }
    result: undefined
  }
  turn: { params: { value: ValueName; call: Call; ms: number }; result: Turn }
  /** Ends the running CPU profile, and starts a new profile if a file is given. */
  profile: { params: string | undefined; result: undefined }
}

interface Client {
  set(key: string, value: Value): Promise<unknown>
  get(key: string, isText: boolean): Promise<Value | undefined>
}

const KEYS = 50
const CONCURRENCY = 16

const values = new Map(Object.entries(VALUES).map(([name, { make }]) => [name, make()]))
let client: Client
let endProfile: (() => Promise<void>) | undefined

serveMethods<Methods>({
  connect: async ({ build, addresses, portable }) => {
    if (portable) {
      process.dlopen = () => {
        throw new Error('this client runs without native code')
      }
    }
    client =
      build === undefined ? redisClient(addresses[0] as string) : await ringcacheClient(addresses, build)
  },
  turn: ({ value, call, ms }) => turn(values.get(value) as Value, call, ms),
  profile: async (file) => {
    await endProfile?.()
    endProfile = file === undefined ? undefined : await startProfile(file)
  },
})

/**
 * Makes calls for `ms` milliseconds, but at least one call per key. Reads check only the length of each value, except
 * that the last value is compared in full.
 */
async function turn(value: Value, call: Call, ms: number): Promise<Turn> {
  const [startMs, cpu] = [nowMs(), process.cpuUsage()]
  let calls = 0
  let last: Value | undefined
  const work = async (): Promise<void> => {
    while (calls < KEYS || nowMs() - startMs < ms) {
      const key = `k${calls++ % KEYS}`
      if (call === 'set') {
        await client.set(key, value)
        continue
      }
      last = await client.get(key, typeof value === 'string')
      if (last?.length !== value.length) throw new Error(`${key} is not what was stored`)
    }
  }
  await Promise.all(Array.from({ length: CONCURRENCY }, work))
  const { user, system } = process.cpuUsage(cpu)
  const result = { calls, ms: nowMs() - startMs, cpuUs: user + system }
  if (call === 'get' && !isDeepStrictEqual(last, value)) throw new Error('a value is not what was stored')
  return result
}

async function ringcacheClient(addresses: readonly string[], build: string): Promise<Client> {
  const cache = await connectRingcache<Value>(addresses, build)
  return { set: (key, value) => cache.set(key, value), get: (key) => cache.get(key) }
}

/** Creates an ioredis client that stores query rows as JSON and sends `WAIT 1` after each write. */
function redisClient(address: string): Client {
  const redis = new Redis(`redis://${address}`, { enableAutoPipelining: true })
  return {
    set: (key, value) =>
      Promise.all([
        redis.set(key, typeof value === 'string' ? value : JSON.stringify(value)),
        redis.wait(1, 0),
      ]),
    get: (key, isText) => redis.get(key).then((text) => (isText || text === null ? text : JSON.parse(text))),
  }
}
