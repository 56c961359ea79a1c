/**
 * The load-generating process. It sends sets and gets at a fixed rate (for example 500 of each per second), without
 * waiting for earlier calls. It uses the same client as an application would, with default options.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import type { SetOptions } from '../../src/client/options/client-options.ts'
import { codeOf, connectOf } from '../../test/harness/dist.ts'
import { type CallOutcome, OpenLoop, type OpenLoopCall, type Samples } from '../../test/harness/open-loop.ts'
import { serveMethods } from '../../test/harness/remote-process.ts'
import { TopologyWatch } from '../../test/harness/topology-watch.ts'
import { type IoredisConnection, type IoredisLibrary, ready, splitAddress } from '../peers/clients/ioredis.ts'
import { loadLibrary } from '../peers/library.ts'
import type { DriverMethods, DriverSettings, TopologyView } from './messages.ts'

const START_ATTEMPTS_MAX = 50
const START_PAUSE_MS = 200
const FILL_AT_ONCE = 4000
const FILL_VALUE = 'v'.repeat(100)
/**
 * The number of tags that are shared by many entries. Each entry has one of these tags, plus a rare tag that only ten
 * entries share.
 */
const WIDE_TAGS = 100

interface Client {
  get(key: string): Promise<unknown>
  /** Stores a value. The Redis client ignores `options`. */
  set(key: string, value: string, options?: SetOptions): Promise<unknown>
}

class Driver {
  #settings: DriverSettings | undefined
  #client: Client | undefined
  #watch: TopologyWatch | undefined
  #loop: OpenLoop | undefined
  #calls = 0

  async connect(settings: DriverSettings): Promise<null> {
    this.#settings = settings
    if (settings.kind === 'ringcache') {
      const connect = await connectOf(settings.build)
      this.#client = await connect({
        nodes: settings.addresses,
        timeout: settings.timeoutMs,
        connectTimeout: 20_000,
      })
      this.#watch = await TopologyWatch.open(settings.addresses)
    } else {
      const { Cluster } = loadLibrary<IoredisLibrary>('ioredis')
      const redis = await ready(
        new Cluster(settings.addresses.map(splitAddress), { enableAutoPipelining: true }),
      )
      this.#client = new RedisClient(redis)
    }
    for (const key of settings.keys) await withRetries(() => this.#require(this.#client).set(key, 'first'))
    return null
  }

  async fill(entries: number): Promise<null> {
    const client = this.#require(this.#client)
    let next = 0
    const work = async (): Promise<void> => {
      for (let at = next++; at < entries; at = next++) {
        const tags = [`c:${at % WIDE_TAGS}`, `p:${Math.floor(at / 10)}`]
        await client.set(`key:${at}`, FILL_VALUE, { ttl: '1d', tags, timeout: '30s' })
        if ((at + 1) % 1_000_000 === 0) console.error(`stored ${at + 1} of ${entries} entries`)
      }
    }
    await Promise.all(Array.from({ length: FILL_AT_ONCE }, work))
    return null
  }

  async run(): Promise<null> {
    const { perSecond } = this.#require(this.#settings)
    this.#loop = new OpenLoop(2 * perSecond, () => this.#next())
    return null
  }

  async view(): Promise<TopologyView> {
    const { keys } = this.#require(this.#settings)
    const watch = this.#require(this.#watch)
    return { owners: watch.owners(keys), isWhole: watch.problem() === undefined }
  }

  stop(): Promise<Samples> {
    return this.#require(this.#loop).stop()
  }

  #next(): OpenLoopCall {
    const { keys } = this.#require(this.#settings)
    const number = this.#calls++
    // Each key is set and then read. The key index advances by 127, roughly the key count divided by the golden ratio,
    // so that consecutive keys are far apart.
    const at = (Math.floor(number / 2) * 127) % keys.length
    return { group: at, run: (note) => this.#call(number, keys[at] as string, note) }
  }

  async #call(number: number, key: string, note: (error: string) => void): Promise<CallOutcome> {
    const client = this.#require(this.#client)
    try {
      await (number % 2 === 0 ? client.set(key, `value ${number}`) : client.get(key))
      return 'ok'
    } catch (error) {
      note(kindOf(error))
      return (error as { outcome?: string }).outcome === 'unknown' ? 'unknown' : 'failed'
    }
  }

  #require<T>(part: T | undefined): T {
    if (part === undefined) throw new Error('asked out of order')
    return part
  }
}

class RedisClient implements Client {
  readonly #redis: IoredisConnection

  constructor(redis: IoredisConnection) {
    this.#redis = redis
  }

  get(key: string): Promise<unknown> {
    return this.#redis.getBuffer(key)
  }

  set(key: string, value: string): Promise<unknown> {
    return this.#redis.set(key, Buffer.from(value))
  }
}

/** Runs `call` with retries, because replicas may not be connected yet in a cluster that has just started. */
async function withRetries(call: () => Promise<unknown>): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    try {
      await call()
      return
    } catch (error) {
      if (attempt === START_ATTEMPTS_MAX) throw error
      await sleep(START_PAUSE_MS)
    }
  }
}

/**
 * Returns the code or text of an error, with Redis slot numbers and addresses masked so that similar errors are counted
 * together.
 */
function kindOf(error: unknown): string {
  return codeOf(error).replaceAll(/\d[\d.:]*/g, '#')
}

const driver = new Driver()
serveMethods<DriverMethods>({
  connect: (settings) => driver.connect(settings),
  fill: (entries) => driver.fill(entries),
  run: () => driver.run(),
  view: () => driver.view(),
  stop: () => driver.stop(),
})
