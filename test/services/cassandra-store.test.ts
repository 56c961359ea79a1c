/** Tests the Cassandra store against a real server. */

import { once } from 'node:events'
import { type AddressInfo, connect, createServer } from 'node:net'
import cassandra from 'cassandra-driver'
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { StoreRefusal } from '../../src/client/stores/data-store.ts'
import {
  type CassandraStore,
  type CassandraStoreOptions,
  cassandraStore,
} from '../../src/integrations/cassandra.ts'
import {
  configurationError,
  expectAbortOnSilence,
  keyValueStoreContract,
  never,
} from '../contract/data-store.contract.ts'
import {
  type CassandraServer,
  cassandraAccess,
  cassandraInstalled,
  startCassandra,
} from '../harness/databases/cassandra-server.ts'

const PORT = 21470
const access = cassandraAccess(PORT)

describe.skipIf(!cassandraInstalled)('a store in Cassandra', () => {
  let server: CassandraServer
  const client = new cassandra.Client({ ...access, monitorReporting: { enabled: false } })
  const stores: CassandraStore<unknown>[] = []
  const open = (table: string, options: Partial<CassandraStoreOptions> = {}): CassandraStore<unknown> => {
    const store = cassandraStore({ ...access, table, ...options })
    stores.push(store)
    return store
  }
  const put = (store: CassandraStore<unknown>, key: string, value: unknown, stamp = 1n): Promise<void> =>
    store.write([{ key, value, stamp }], never)

  beforeAll(async () => {
    server = await startCassandra(PORT)
  })
  afterAll(async () => {
    await Promise.all([client.shutdown(), ...stores.map((store) => store.close())])
    await server?.stop()
  })

  keyValueStoreContract(open)

  it('keeps only the newest row of a key, and does not close a client that the application supplied', async () => {
    const store = cassandraStore({ client, keyspace: access.keyspace, table: 'varied' })
    for (const stamp of [2n, 1n, 3n]) await put(store, 'one', { stamp: Number(stamp) }, stamp)
    await store.close()
    await expect(store.load(['one'], never)).rejects.toMatchObject({ code: 'CLOSED' })
    const { rows } = await client.execute(`select value from varied where key = 'one'`)
    expect(rows.map((row) => row['value'])).toEqual(['{"stamp":3}'])
  })

  it('accepts a value of 15 MiB and refuses a value of 16 MiB', async () => {
    await put(open('varied'), 'large', 'a'.repeat((15 << 20) - 2))
    await expect(put(open('varied'), 'large', 'a'.repeat(16 << 20), 2n)).rejects.toThrow(StoreRefusal)
  })

  it('reports the key and the reason when Cassandra rejects a row', async () => {
    const store = open('indexed')
    await put(store, 'row', 'short')
    await client.execute('create index on indexed (value)')
    const long = 'k'.repeat(70_000)
    for (const [key, value, message] of [
      ['row', long, /"row": Cannot index value/],
      [long, 1, /"kkk.*Key length of 70000/],
      ['', 1, /Key may not be empty/],
    ] as const)
      await expect(put(store, key, value, 2n)).rejects.toMatchObject({
        name: 'StoreRefusal',
        message: expect.stringMatching(message),
      })
    expect(await store.load([long, '', 'row'], never)).toEqual(new Map([['row', 'short']]))
    expect((await client.execute('select * from indexed')).rows).toHaveLength(1)
  })

  it.for(['drop table faulty', 'alter table faulty drop value'])(
    'reports a configuration error instead of blaming the row when a write fails after "%s"',
    async (fault) => {
      const store = open('faulty')
      await put(store, 'row', 1)
      await client.execute(fault)
      await expect(put(store, 'row', 2, 2n)).rejects.toMatchObject({ code: 'CONFIGURATION' })
    },
  )

  it.for(['LOCAL_QUORUM', 'EACH_QUORUM', 'ALL'] as const)(
    'works at the consistency level %s',
    async (consistency) => {
      const store = open('levels', { consistency })
      expect(await store.generation('owner', never)).toBe(1)
      await put(store, consistency, 1)
      expect(await store.load([consistency], never)).toEqual(new Map([[consistency, 1]]))
    },
  )

  it('leaves no socket open after a failed connect', async () => {
    let sockets = 0
    const proxies = [0, 1].map(() =>
      createServer((near) => {
        sockets++
        const far = connect(PORT, '127.0.0.1').on('error', () => {})
        near.on('error', () => {}).on('close', () => sockets--)
        near.pipe(far).pipe(near)
      }).listen(0, '127.0.0.1'),
    )
    onTestFinished(() => void proxies.map((proxy) => proxy.close()))
    await Promise.all(proxies.map((proxy) => once(proxy, 'listening')))
    const contactPoints = proxies.map((proxy) => `127.0.0.1:${(proxy.address() as AddressInfo).port}`)
    const store = open('varied', { contactPoints, localDataCenter: 'moon' })
    await expect(put(store, '1', 1)).rejects.toMatchObject(configurationError(/moon/))
    await expect.poll(() => sockets).toBe(0)
  })

  it('refuses to restart its version counter if the counter is missing but the table has rows', async () => {
    await put(open('varied'), 'stamped', 1)
    await expect(open('varied').generation('a', never)).rejects.toMatchObject(configurationError(/restore/))
  })

  it('names a missing keyspace or column in its error, and works once the schema is complete', async () => {
    const store = open('Order', { keyspace: 'Late' })
    await expect(put(store, '1', 1)).rejects.toMatchObject(configurationError(/Keyspace .?Late.? does/))
    await client.execute(
      `create keyspace "Late" with replication = {'class': 'SimpleStrategy', 'replication_factor': 1}`,
    )
    await client.execute(
      `create table "Late"."Order" (key text, stamp varint, primary key (key, stamp)) with clustering order by (stamp desc)`,
    )
    await expect(put(store, '1', 1)).rejects.toMatchObject(configurationError(/no column "value text"/))
    await client.execute('alter table "Late"."Order" add value text')
    await put(store, '1', 1)
    expect(await store.load(['1'], never)).toEqual(new Map([['1', 1]]))
  })

  it('fails with a helpful error if the password or data centre is wrong', async () => {
    const credentials = { username: 'cassandra', password: 'hunter2' }
    for (const options of [{ credentials }, { credentials: undefined }])
      await expect(put(open('varied', options), '1', 1)).rejects.toMatchObject(
        configurationError(/check the user and the password/),
      )
    await expect(put(open('varied', { localDataCenter: 'moon' }), '1', 1)).rejects.toMatchObject(
      configurationError(/moon/),
    )
    expect(() => open('varied', { localDataCenter: undefined })).toThrow('localDataCenter')
  })

  it('lets an AbortSignal cancel a load if the server never answers', () =>
    expectAbortOnSilence((port) => open('any', cassandraAccess(port))))

  it('fails while Cassandra is down, and recovers when Cassandra restarts', async () => {
    const [used, fresh] = [open('varied'), open('varied')]
    await put(used, 'lasting', 1)
    await server.kill()
    for (const store of [used, fresh])
      await expect(put(store, 'lasting', 2, 2n)).rejects.toMatchObject({ code: 'STORAGE_FAILED' })
    await server.start()
    for (const store of [used, fresh])
      await expect.poll(() => store.load(['lasting'], never)).toEqual(new Map([['lasting', 1]]))
  })
})
