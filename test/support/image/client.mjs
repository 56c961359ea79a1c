/**
 * A test application that runs in a container and uses the client library from the image. Usage: `node client.mjs TASK
 * ADDRESS…`.
 */

import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from 'ringcache'

const VALUE_BYTES = 16 * 1024
/** The number of keys that `fill` writes. Their values total 768 MiB. */
const FILL_KEYS = 48 * 1024
const WRITERS = 16
const COUNTERS = 50

const [task, ...nodes] = process.argv.slice(2)
const cache = await connect({ nodes, timeout: 30_000, connectTimeout: 60_000 })
const keys = Array.from({ length: 200 }, (_, i) => `key${i}`)

const tasks = {
  write: async () => (await Promise.all(keys.map((key) => cache.set(key, key)))).length,

  read: async () =>
    (await Promise.all(keys.map((key) => cache.get(key)))).filter((value, i) => value === keys[i]).length,

  async fill() {
    let next = 0
    const write = async () => {
      while (next < FILL_KEYS) await cache.set(`fill${next++}`, randomBytes(VALUE_BYTES))
    }
    await Promise.all(Array.from({ length: WRITERS }, write))
    return tasks.filledBytes()
  },

  async filledBytes() {
    let bytes = 0
    for (let i = 0; i < FILL_KEYS; i++) bytes += (await cache.get(`fill${i}`))?.length ?? 0
    return bytes
  },

  /** Increments counters until SIGTERM. */
  async count() {
    const stop = new AbortController()
    process.once('SIGTERM', () => stop.abort())
    const counts = { acknowledged: 0, failed: 0, sum: 0 }
    for (let i = 0; !stop.signal.aborted; i++) {
      await cache.increment(`counter${i % COUNTERS}`).then(
        () => counts.acknowledged++,
        () => counts.failed++,
      )
      if (i === COUNTERS) process.stdout.write('counting\n')
      await sleep(10)
    }
    for (let i = 0; i < COUNTERS; i++) counts.sum += await cache.increment(`counter${i}`, 0)
    return counts
  },
}

process.stdout.write(`${JSON.stringify(await tasks[task]())}\n`)
await cache.close()
