/** Operations of the memory test that make very large client calls, or very many calls. */

import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { resultsOfMset } from '../../../src/client/operations/mset-results.ts'
import type * as Warming from '../../../src/warming/index.ts'
import { fromDist } from '../../harness/dist.ts'
import { until } from '../../support/runner/patience.ts'
import { MB, VALUE_BYTES_MAX } from '../values.ts'
import { atOnce, type Operations } from './operation.ts'

export const CALLS: Operations = {
  async batches({ cache, pages, plan, values, refusals, phase }) {
    // Cap the size, so that the number of entries stays below the client's limit on pending calls.
    const bytes = Math.min(plan.limitBytes / 2, 30_000 * pages.meanValueBytes)
    await pages.write(bytes)
    phase('mget')
    await pages.read(pages.newest(bytes))
    phase('batch')
    const batch = cache.batch()
    for (const [key, value] of pages.make(bytes / 2)) batch.set(key, value).get(key)
    for (const result of await batch.execute()) if (!result.ok) refusals.count(result.error)
    phase('atomic')
    await atOnce(128, (index) => {
      const group = cache.atomic()
      for (let at = 0; at < 8; at++) group.set(`{${index}}:${at}`, values.make('member', 60_000))
      return refusals.tolerate(group.execute())
    })
  },

  async transfers({ cluster, pages, phase }) {
    const clients = await atOnce(8, () => cluster.connect())
    const stored = await Promise.all(
      clients.map((cache, at) =>
        pages.write(VALUE_BYTES_MAX, { cache, valueBytes: VALUE_BYTES_MAX >> (at % 3) }),
      ),
    )
    assert(Math.max(...stored) > 0, 'all uploads were refused')
    phase('download')
    const keys = pages.newest(clients.length * VALUE_BYTES_MAX)
    await Promise.all(clients.map((cache) => pages.read(keys, cache).then(() => cache.close())))
  },

  async resize({ pages, plan }) {
    await pages.writeShareOfLimit(0.6, { valueBytes: Math.min(...plan.valueBytes) < 16_000 ? MB : 400 })
  },

  async scans({ cache }) {
    await atOnce(4, async () => assert((await cache.keys()).length > 0, 'a scan found no key'))
  },

  async tags({ cache, pages, plan, refusals, phase }) {
    const valueBytes = Math.min(...plan.valueBytes, 2000)
    const keys: string[] = []
    while (keys.length < 40_000) {
      const entries = pages.make(MB / 4, valueBytes)
      await Promise.all(
        entries.map(([key, value]) =>
          refusals.tolerate(cache.set(key, value, { tags: ['all', key, `of:${key}`] })),
        ),
      )
      keys.push(...entries.map(([key]) => key))
    }
    phase('invalidate')
    await cache.invalidateTags(keys.filter((_, at) => at % 8 === 0))
    await cache.invalidateTags('all')
    assert(
      (await cache.mget(keys)).every((value) => value === undefined),
      'an invalidated entry was read',
    )
  },

  async clear({ cache, pages, phase }) {
    await cache.invalidate('pattern', 'page:*1')
    await cache.clear()
    phase('refill')
    await pages.fill()
  },

  async 'memory-returns'({ cluster, cache, target }) {
    const group = cluster.groups.get(target.id) ?? assert.fail('the node has no group')
    const { bytes } = await cache.stats()
    const bytesMax = group.anonymousBytes - bytes / 2
    // Clear the cache repeatedly, because the background load keeps adding entries.
    await until(() => cache.clear().then(() => group.anonymousBytes < bytesMax))
  },

  async expiry({ pages, phase }) {
    await pages.writeShareOfLimit(1 / 3, { set: { ttl: '2s' } })
    await sleep(2000)
    phase('refill')
    await pages.fill()
  },

  async clients({ cluster, pages, plan }) {
    const clients = await atOnce(100, (at) =>
      cluster.connect({ nearCache: { mode: at % 2 === 0 ? 'update' : 'invalidate', maxBytes: '2mb' } }),
    )
    const entries = pages.make(MB / 2, Math.min(...plan.valueBytes, 16_000))
    const keys = entries.map(([key]) => key)
    for (const writer of clients.slice(0, 3)) {
      await resultsOfMset(writer.mset(entries))
      await Promise.all(clients.map((cache) => pages.read(keys, cache)))
    }
    await Promise.all(
      clients.map((cache) => pages.write(MB, { cache, valueBytes: 100_000 }).then(() => cache.close())),
    )
  },

  async 'slow-readers'({ cluster, pages }) {
    const clients = await atOnce(40, () => cluster.connect())
    await pages.write(12 * MB, { valueBytes: 32_000 })
    const keys = pages.newest(12 * MB)
    const reads = Promise.all(clients.map((cache) => pages.read(keys, cache).then(() => cache.close())))
    await sleep(0)
    // Block the clients' process, so that the responses pile up in the nodes.
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1500)
    await reads
  },

  async relays({ cluster, pages, target, phase }) {
    const clients = await atOnce(40, () => cluster.connect({}, target.id))
    await Promise.all(clients.map((cache) => pages.write(MB / 2, { cache, valueBytes: 32_000 })))
    const listed = await cluster.launch('client list -o json').ended
    assert(listed.stdout.includes(`"relay": "${target.id}"`), 'no client is relayed')
    phase('slow readers')
    const keys = pages.newest(12 * MB)
    const reads = Promise.all(clients.map((cache) => pages.read(keys, cache)))
    await sleep(0)
    // Block the clients' process, so that the responses pile up in the relay.
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1500)
    await reads
    phase('large values')
    const few = clients.slice(0, 4)
    await Promise.all(
      few.map((cache) => pages.write(VALUE_BYTES_MAX, { cache, valueBytes: VALUE_BYTES_MAX / 2 })),
    )
    await Promise.all(few.map((cache) => pages.read(pages.newest(2 * VALUE_BYTES_MAX), cache)))
    await Promise.all(clients.map((cache) => cache.close()))
  },

  async locks({ cluster, refusals }) {
    await using cache = await cluster.connect()
    for (let round = 0; round < 20; round++)
      await atOnce(1000, async (at) => {
        await refusals.tolerate(cache.tryLock(`lock:${round}:${at}`))
        // The window is long, so that these entries do not expire while a later operation counts the entries.
        await refusals.tolerate(cache.rateLimit(`rate:${round}:${at}`, { limit: 5, window: '1h' }))
      })
  },

  async warming({ cluster, cache, pages, plan, refusals, phase }) {
    const { Warmer } = await fromDist<typeof Warming>(cluster.build, 'lib/warming.js')
    const bytes = Math.min(plan.limitBytes / 4, 20_000 * pages.meanValueBytes)
    const rows = new Map(pages.make(bytes))
    const warmer = new Warmer(cache)
    // Loaded entries live for 30 s by default, and would expire while a later operation counts the entries.
    const ttl = '1h'
    await refusals.tolerate(
      warmer.warm([...rows.keys()], { load: (keys) => keys.map((key) => rows.get(key)), ttl }),
    )
    await warmer.close()
    phase('getOrSet')
    await Promise.all(
      pages.make(bytes).map(([key, value]) => refusals.tolerate(cache.getOrSet(key, () => value, { ttl }))),
    )
  },

  'write-behind': ({ workload, plan }) => workload.addPending(Math.min(plan.limitBytes / 16, 32 * MB)),

  async watches({ cluster, pages, values, phase }) {
    const clients = await atOnce(6, () => cluster.connect())
    const watches = await Promise.all(clients.map((cache) => cache.watch({ pattern: 'page:*' })))
    await pages.writeShareOfLimit(1 / 4)
    phase('read')
    await Promise.all(
      watches.map(async (watch) => {
        const endMs = performance.now() + 2000
        for await (const change of watch) {
          if (change.type === 'set') values.check(change.key, change.value)
          if (performance.now() > endMs) break
        }
      }),
    )
    await Promise.all(clients.map((cache) => cache.close()))
  },

  async largeMessages({ cluster, cache, values, refusals }) {
    const channels = ['files:0', 'files:1', 'files:2', 'files:3']
    const stalled = channels.map((channel) => cluster.launch(`message tail ${channel}`))
    const empty = new Uint8Array(0)
    for (const channel of channels) await until(async () => (await cache.publish(channel, empty)) === 1)
    for (const { child } of stalled) child.kill('SIGSTOP')
    const message = values.make('file', 4_000_000)
    for (let round = 0; round < 20; round++)
      await Promise.all(channels.map((channel) => refusals.tolerate(cache.publish(channel, message))))
    for (const { child } of stalled) child.kill('SIGKILL')
  },

  async messages({ cluster, cache, values, refusals }) {
    const clients = await atOnce(12, () => cluster.connect())
    await Promise.all(clients.map((client) => client.subscribe({ pattern: 'news:*' })))
    const message = values.make('news', 60_000)
    await atOnce(1000, (at) => refusals.tolerate(cache.publish(`news:${at}`, message)))
    await Promise.all(clients.map((client) => client.close()))
  },
}
