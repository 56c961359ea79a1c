/**
 * Tests how write-behind flushes pending writes to the database: how rows are batched, and what happens if the database
 * fails or a key is written again during the flush.
 */

import { randomBytes } from 'node:crypto'
import { describe, expect, it, onTestFinished } from 'vitest'
import type { Cache } from '../../../../src/client/cache.ts'
import { openLazyClient } from '../../../../src/client/cache-client.ts'
import type { StoreError } from '../../../../src/client/connection/connection-status.ts'
import { resolveSettings } from '../../../../src/client/options/client-options.ts'
import { SeededRandom } from '../../../../src/kernel/random.ts'
import { GuardedCluster } from '../../../support/clusters/guarded-cluster.ts'
import { WatchedStore } from '../../../support/databases/watched-store.ts'
import { openStored } from './stored-cluster.ts'

const region = { write: 'behind' } as const
const entries = (count: number, value: unknown = 1) =>
  Array.from({ length: count }, (_, i) => [`k${i}`, value] as const)

describe('a write-behind flush', () => {
  it('sends no empty batch after the last full batch', async () => {
    const { users, store, run } = await openStored({ region, options: { batchSize: 5 } })
    await run(users.mset(entries(10)))
    await run(users.flush())
    expect(store.writes.map(({ length }) => length)).toEqual([5, 5])
  })

  it('puts only a few large values into a batch', async () => {
    const { users, store, run } = await openStored({ region })
    await run(users.mset(entries(6, randomBytes(70_000))))
    await run(users.flush())
    expect(store.writes.map(({ length }) => length).sort()).toEqual([2, 4])
  })

  it('starts no further batches after a database write has failed', async () => {
    const { users, store, run, failure } = await openStored({ region, options: { batchSize: 1 } })
    await run(users.mset(entries(20)))
    store.beforeWrite = () => Promise.reject(new Error('connection lost'))
    expect(await failure(users.flush())).toMatchObject({ code: 'STORAGE_FAILED' })
    expect(store.writes.length).toBeLessThanOrEqual(3)
    store.beforeWrite = undefined
    await run(users.flush())
    expect(store.rows.size).toBe(20)
  })

  it('is retried after a database failure without waiting for the next flushInterval', async () => {
    const { users, store, run, time, errors } = await openStored({
      region,
      options: { flushInterval: '10s' },
    })
    await run(users.set('a', 1))
    store.isDown = true
    await time.advance(10_100)
    expect(errors).not.toEqual([])
    store.isDown = false
    await time.advance(5000)
    expect(store.rows.get('a')).toBe(1)
  })

  it('keeps the newer cached value of a key that is written again during the flush', async () => {
    const { users, copies, store, run, cluster } = await openStored({ region })
    await run(users.set('a', 'old'))
    const release = store.hold('beforeWrite')
    const flushed = users.flush()
    await cluster.waitFor(() => store.writes.length === 1)
    await run(users.set('a', 'new'))
    release()
    await run(flushed)
    expect(store.rows.get('a')).toBe('old')
    await run(users.flush())
    expect([store.rows.get('a'), await run(copies.get('a'))]).toEqual(['new', 'new'])
  })

  it('waits for the topology if `flush` is the first call of a lazy client', async () => {
    const { users, store, run, cluster } = await openStored({ region })
    await run(users.set('a', 1))
    const host = cluster.clientHost('lazy')
    const lazy: Cache = openLazyClient(
      { clock: host, scheduler: host, random: new SeededRandom(1), dialer: cluster.network.dialer(host) },
      resolveSettings({ nodes: cluster.nodes.map(({ address }) => address) }),
    )
    await run(lazy.region('users', { store }).flush())
    expect(store.rows.get('a')).toBe(1)
    await run(lazy.close())
  })

  it('emits only one storeError event for repeated failures due to a missing write permission', async () => {
    const guarded = await GuardedCluster.open({ regions: [{}, { name: 'users', ...region }] })
    onTestFinished(() => guarded.cluster.close())
    await guarded.allow({ pattern: '*', permissions: ['read'], roles: ['reader'] })
    const cache = await guarded.connect('reader')
    const errors: StoreError[] = []
    cache.on('storeError', (failure) => errors.push(failure))
    cache.region('users', { store: new WatchedStore(), flushInterval: '1s' })
    await guarded.cluster.time.advance(3000)
    expect(errors.map(({ error }) => error.code)).toEqual(['PERMISSION_DENIED'])
  })
})
