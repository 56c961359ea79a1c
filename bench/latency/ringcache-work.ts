/** Causes each kind of long work in ringcache, through its public clients. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { connectAdmin } from '../../src/admin/connect.ts'
import type { Cache } from '../../src/client/cache.ts'
import { connectOf, fromDist } from '../../test/harness/dist.ts'
import { addressesOf, type Setup } from './deployment.ts'
import {
  HOUR_MS,
  inBatches,
  randomValue,
  repeated,
  until,
  untilExpiry,
  type Work,
  type Works,
} from './work.ts'

export async function ringcacheWork(setup: Setup): Promise<Works> {
  const { subject, entries, isIdle } = setup
  const options = { nodes: addressesOf(setup), timeout: 30_000 }
  const connect = await connectOf(subject)
  const admin = await (
    await fromDist<{ connectAdmin: typeof connectAdmin }>(subject, 'lib/admin.js')
  ).connectAdmin(options)
  const cache = await connect(options)
  const extra = cache.region('extra')
  const subscribers: Cache[] = []
  const write = (region: Cache, count: number, expiresAtMs = Date.now() + HOUR_MS): Promise<void> =>
    inBatches(count, (keys) =>
      region.mset(
        keys.map((key) => [key, randomValue()] as const),
        { ttl: Math.max(1, expiresAtMs - Date.now()), tags: ['all'] },
      ),
    )
  const writeExtra = (expiresAtMs?: number): Promise<void> => write(extra, entries / 5, expiresAtMs)
  // A call of the cache is cheaper, but would keep a node from counting as idle.
  const countExtra = async (): Promise<number> =>
    (isIdle ? (await admin.regions.list()).find(({ name }) => name === 'extra') : await extra.stats())
      ?.entries ?? 0
  const untilRemoved = (): Promise<void> => until(async () => (await countExtra()) <= 64)
  const removal = (start: () => Promise<unknown>): Work => ({
    prepare: () => writeExtra().then(() => sleep(1100)),
    run: () => start().then(untilRemoved),
  })
  const scrape = async (address = addressesOf(setup, true)[0]): Promise<string> =>
    (await fetch(`http://${address}/metrics`)).text()
  const metric = async (name: string): Promise<number> =>
    Number(new RegExp(`^ringcache_${name}\\S* (.*)`, 'm').exec(await scrape())?.[1])
  const untilSnapshot = (isWriting: number): Promise<void> =>
    until(async () => (await metric('snapshot_writing')) === isWriting, isWriting ? 100 : 1000)
  const untilSaved = async (): Promise<void> => {
    const changedMs = Date.now()
    await extra.set('changed', changedMs)
    await until(async () => 1000 * (await metric('snapshot_last_timestamp_seconds')) > changedMs, 1000)
  }
  const setAndGet = (bytes: number) => () =>
    extra.set('large', randomValue(bytes)).then(() => extra.get('large'))
  return {
    fill: { run: () => write(cache, entries) },
    metrics: repeated(5, 1000, () => Promise.all(addressesOf(setup, true).map((address) => scrape(address)))),
    connections: repeated(200, 10, async () => (await connect(options)).close()),
    scan: repeated(5, 0, () => cache.keys('none:*')),
    'big-keys': { run: () => admin.getBigKeys() },
    mget: { run: () => inBatches(entries / 2, (keys) => cache.mget(keys)) },
    large: repeated(50, 100, setAndGet(1e6)),
    huge: repeated(10, 300, setAndGet(1e7)),
    messages: {
      async prepare() {
        while (subscribers.length < 50) subscribers.push(await connect(options))
        await Promise.all(subscribers.map((subscriber) => subscriber.subscribe('news', () => {})))
      },
      run: () =>
        repeated(300, 10, () => cache.publish('news', randomValue()))
          .run()
          .then(async (result) => {
            await Promise.all(subscribers.splice(0).map((subscriber) => subscriber.close()))
            return result
          }),
    },
    mset: { run: () => writeExtra() },
    tag: removal(() => extra.invalidateTags('all')),
    pattern: removal(() => extra.invalidate('pattern', '*:*')),
    clear: removal(() => extra.clear()),
    expiry: { prepare: () => untilExpiry(entries / 5, writeExtra), run: untilRemoved },
    eviction: removal(async () => {
      await admin.regions.alter('extra', { maxEntries: 64 })
      await untilRemoved()
      await admin.regions.alter('extra', { maxEntries: 0 })
    }),
    policy: {
      async run() {
        for (const policy of ['s3-fifo', 'lru'] as const)
          await Promise.all([admin.regions.alter('default', { policy }), sleep(2000)])
        // No call shows when the change has ended.
        return { workedMs: Number.NaN }
      },
    },
    cleanup: removal(() => admin.jobs.run('cleanup')),
    compact: {
      prepare: () =>
        inBatches(entries, (keys) =>
          cache.mset(keys.slice(0, 30).map((key) => [key, randomValue(400)] as const)),
        ),
      run: () => admin.jobs.run('compact'),
    },
    verify: { run: () => admin.verify() },
    backup: { run: () => admin.backups.create() },
    restore: {
      async prepare() {
        await writeExtra()
        await admin.backups.create('restored')
        await extra.clear()
      },
      run: () => admin.backups.restore('restored', { regions: ['extra'] }),
    },
    handover: { run: () => admin.failoverNode('node1', 'node2').then(() => admin.failbackNode('node1')) },
    repair: { run: () => sleep(1000).then(() => admin.checkSafe({ wait: true })) },
    snapshot: {
      // The measured snapshot must have the same content in each run. One earlier snapshot saves the rest of the fill,
      // and the next is so short that it leaves time to write the extra entries.
      async prepare() {
        await untilSnapshot(0)
        await untilSaved()
        await untilSaved()
        await writeExtra()
        await untilSnapshot(1)
      },
      run: () =>
        untilSnapshot(0).then(async () => ({
          workedMs: 1000 * (await metric('snapshot_last_duration_seconds')),
        })),
    },
  }
}
