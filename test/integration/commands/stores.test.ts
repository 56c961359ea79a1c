/**
 * Tests regions with a data store from the view of operators and applications, using the commands, real nodes and an
 * embedded cache.
 */

import { execFile } from 'node:child_process'
import { connect as connectSocket } from 'node:net'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { type Cache, connect, type DataStore, type StoredCache, StoreRefusal } from '../../../src/index.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { startProxy } from '../../../src/proxy/index.ts'
import { hashOfToken, newToken } from '../../../src/security/tokens.ts'
import { type MemoryDataStore, memoryStore } from '../../../src/testing/index.ts'
import { launchCommand, type Printed } from '../../harness/launch.ts'
import { type NodeCluster, startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { runCommand } from '../../support/processes/commands.ts'
import { configure } from '../../support/processes/configured-nodes.ts'
import { RespClient } from '../../support/redis/resp-client.ts'
import { PATIENT, PATIENT_COMMAND } from '../../support/runner/patience.ts'
import { folderForSuite } from '../../support/runner/temporary-folder.ts'

const PORT = 21_490
const TOKENS = { admin: newToken(new SeededRandom(1)), web: newToken(new SeededRandom(2)) }
/** A key that contains a clear-screen escape sequence, a line break and a right-to-left override. */
const ODD = 'a\u001b[2Jb\nc\u202ed'
// biome-ignore lint/suspicious/noControlCharactersInRegex: control characters must not be printed
const CONTROL_CHARACTERS = /[\u0000-\u0009\u000b-\u001f\u007f-\u009f\u202a-\u202e]/
/** A flush interval so long that writes are flushed only by `flush` and `close`. */
const NEVER = '1d'

type Role = keyof typeof TOKENS

/** An in-memory store whose writes reject with `failure` while that field is set. */
type Database = MemoryDataStore<number> & { failure?: Error | undefined }

function database(rows: Record<string, number> = {}): Database {
  const inner = memoryStore(rows)
  const store: Database = {
    ...inner,
    write: (written, signal) =>
      store.failure ? Promise.reject(store.failure) : inner.write(written, signal),
  }
  return store
}

function rowsOf(store: Database): Record<string, number> {
  return Object.fromEntries(store.rows)
}

describe('data stores with a cluster', () => {
  const folder = folderForSuite()
  let cluster: NodeCluster

  beforeAll(async () => {
    const tokens = Object.entries(TOKENS).map(([name, token]) => ({
      name,
      hash: hashOfToken(token),
      roles: [name],
    }))
    const behind = { write: 'behind' }
    cluster = await startNodeCluster(PORT, 3, {
      regions: {
        waiting: behind,
        refused: behind,
        saved: behind,
        carts: behind,
        copied: behind,
        users: { write: 'through' },
      },
      auth: { tokens },
      access: [{ pattern: '*', regions: ['carts', 'users'], permissions: ['read', 'write'], roles: ['web'] }],
      backup: { storage: { type: 'directory', path: join(folder, 'backups') } },
    })
  })
  afterAll(() => cluster?.close())

  const clientOf = (role: Role): Promise<Cache> =>
    connect({ ...PATIENT, nodes: cluster.addresses, auth: { token: TOKENS[role] } })
  const open = (cache: Cache, name: string, store: DataStore<number>): StoredCache<number> => {
    const region = cache.region<number>(name, { store, flushInterval: NEVER })
    region.on('storeError', () => {})
    return region
  }
  const commandAs = (role: Role, words: string, ...more: string[]): Promise<Printed> => {
    const args = [...words.split(' '), ...more, '-a', cluster.addresses.join(), ...PATIENT_COMMAND]
    return runCommand(args, { RINGCACHE_TOKEN: TOKENS[role] })
  }
  const ringcache = (words: string, ...more: string[]): Promise<Printed> => commandAs('admin', words, ...more)
  const json = async (words: string, ...more: string[]): Promise<unknown> => {
    const { code, stdout, stderr } = await ringcache(words, ...more, '-o', 'json')
    expect(code, stderr).toBe(0)
    return JSON.parse(stdout)
  }
  const refusal = (text: string): object => ({ stdout: '', stderr: expect.stringContaining(text) })

  it('`store pending` lists the unflushed writes, and `store drop` discards a write', async () => {
    await using cache = await clientOf('admin')
    const store = database({ gone: 1, kept: 1 })
    const region = open(cache, 'waiting', store)
    await Promise.all([region.set(ODD, 1), region.delete('gone'), region.set('kept', 2)])

    const { stdout } = await ringcache('store pending --region waiting')
    expect(stdout).toMatch(/^KEY +WRITE +AGE\n(.+\n){3}3 pending writes in the region waiting\n$/)
    expect(stdout).toMatch(/^gone +delete /m)
    expect(stdout).not.toMatch(CONTROL_CHARACTERS)
    expect(await json('store drop kept --region waiting --yes')).toEqual({ region: 'waiting', count: 1 })
    expect(await region.get('kept')).toBe(1)
    await region.flush()
    expect(rowsOf(store)).toEqual({ [ODD]: 1, kept: 1 })
  })

  it('the Redis proxy refuses to delete the copy of a row, and `key delete` drops only that copy', async () => {
    await using cache = await clientOf('admin')
    const store = database()
    const region = open(cache, 'copied', store)
    await region.mset({ a: 1, b: 2 })
    await region.flush()
    const proxy = await startProxy({
      ...PATIENT,
      nodes: cluster.addresses,
      listen: '127.0.0.1:0',
      databases: { 0: 'copied' },
      onWarning() {},
    })
    onTestFinished(() => proxy.close())
    const redis = new RespClient(connectSocket(proxy.port, '127.0.0.1'))
    expect(await redis.send('AUTH', TOKENS.admin)).toBe('+OK')
    for (const command of [
      ['DEL', 'a'],
      ['UNLINK', 'a', 'b'],
      ['GETDEL', 'a'],
      ['EXPIRE', 'a', '0'],
    ])
      expect(await redis.send(...command)).toContain('copies of rows')

    expect(await json('key delete a --region copied')).toMatchObject({ deleted: 1 })
    expect(await json('key delete --match * --yes --region copied')).toMatchObject({ deleted: 1 })
    expect(rowsOf(store)).toEqual({ a: 1, b: 2 })
  })

  it('`store failed` shows why the database refused a write, and `store retry` queues the write again', async () => {
    await using cache = await clientOf('admin')
    const store = database()
    const region = open(cache, 'refused', store)
    store.failure = new StoreRefusal(`not ${ODD}`)
    await region.set(ODD, 1)
    await expect(region.flush()).rejects.toThrow('ringcache store failed --region refused')

    const { stdout } = await ringcache('store failed --region refused')
    expect(stdout).toMatch(
      /^KEY +WRITE +AGE +REASON\n.+ set .+not a.+\n1 failed write in the region refused\n$/,
    )
    expect(stdout).not.toMatch(CONTROL_CHARACTERS)
    expect(await json('store failed --region refused')).toMatchObject({
      count: 1,
      writes: [{ key: ODD, operation: 'set', reason: `not ${ODD}` }],
    })
    store.failure = undefined
    const retried = await ringcache('store retry --region refused', ODD)
    expect(retried).toEqual({ code: 0, stdout: '1 write will be flushed again\n', stderr: '' })
    await region.flush()
    expect(rowsOf(store)).toEqual({ [ODD]: 1 })
  })

  it('the `store` commands explain usage errors, and drop no write without a confirmation', async () => {
    await using cache = await clientOf('admin')
    const store = database()
    const region = open(cache, 'refused', store)
    store.failure = new StoreRefusal('too small')
    await region.mset({ a: 1, b: 2, c: 3 })
    await expect(region.flush()).rejects.toThrow('too small')

    expect(await ringcache('store pending')).toMatchObject(refusal('default writes to no database'))
    expect(await ringcache('store retry --region refused')).toMatchObject(refusal('or give --all'))
    expect(await ringcache('store drop --region refused --all')).toMatchObject(refusal('--yes'))
    const missing = await ringcache('store retry --region refused', ODD)
    expect(missing).toMatchObject({ code: 3, stderr: expect.stringMatching(/^.*no failed write of .+\n$/) })
    expect(missing.stderr).not.toMatch(CONTROL_CHARACTERS)
    expect((await ringcache('store failed --region refused --limit 2')).stdout).toContain(
      '3 failed writes in the region refused; the oldest 2 are listed',
    )
    expect((await ringcache('store drop --region refused --all --yes')).stdout).toBe('3 writes dropped\n')
    expect(await json('store failed --region refused')).toMatchObject({ count: 0, writes: [] })
  })

  it('a write-behind region with unflushed writes can be dropped only with --force', async () => {
    const created = await ringcache('region create orders --write behind')
    expect(created.stdout).toMatch(/behind +64mb/)
    expect(await json('region alter orders --max-pending-bytes 1mb')).toMatchObject({
      write: 'behind',
      maxPendingBytes: 2 ** 20,
    })
    await using cache = await clientOf('admin')
    await open(cache, 'orders', database()).set('1', 1)
    expect(await ringcache('region drop orders --accept-loss')).toMatchObject(
      refusal('ringcache store pending --region orders'),
    )
    expect(await json('region drop orders --accept-loss --force')).toEqual({ name: 'orders', dropped: true })
  })

  it.each([
    ['region create other --write later', 'through'],
    ['region create other --write through --ttl 0', 'must expire'],
    ['region alter default --max-pending-bytes 1mb', 'needs a region with `write`'],
    ['region alter carts --max-pending-bytes 0', 'use 64kb to'],
  ])('%s is refused with a reason', async (words, reason) => {
    expect(await ringcache(words)).toMatchObject(refusal(reason))
  })

  it.each([
    ['backup create one', 'backup restore one'],
    [
      `snapshot export --file ${join(folder, 'all.jsonl')}`,
      `snapshot import --file ${join(folder, 'all.jsonl')}`,
    ],
  ])('a restore does not bring back an outdated row that was saved by %s', async (save, load) => {
    await using cache = await clientOf('admin')
    const store = database()
    const region = open(cache, 'saved', store)
    await Promise.all([cache.set('plain', 1), region.set('flushed', 1)])
    await region.flush()
    await region.set('pending', 1)
    expect(await ringcache(save)).toMatchObject({ code: 0 })
    await region.mset({ flushed: 2, pending: 2 })
    await region.flush()
    await Promise.all([cache.clear(), region.clear()])

    expect(await ringcache(load)).toMatchObject({ code: 0 })
    expect(await cache.get('plain')).toBe(1)
    expect(await json('store pending --region saved')).toMatchObject({ count: 0 })
    expect(await region.mget(['flushed', 'pending'])).toEqual([2, 2])
    expect(rowsOf(store)).toEqual({ flushed: 2, pending: 2 })
  })

  it('a restore recreates a dropped write-through region as write-through', async () => {
    await json('region create lost --write through')
    await json('backup create two')
    await json('region drop lost --accept-loss')
    await json('backup restore two')
    expect(await json('region list')).toContainEqual(
      expect.objectContaining({ name: 'lost', write: 'through' }),
    )
  })

  it('a role can use the data stores of only the regions that it is permitted to access', async () => {
    await using cache = await clientOf('web')
    const [carts, users] = [database(), database({ ada: 1 })]
    await cache.region<number>('carts', { store: carts, flushInterval: 50 }).set('1', 1)
    await expect.poll(() => rowsOf(carts)).toEqual({ 1: 1 })
    const through = open(cache, 'users', users)
    await through.set('bob', 2)
    expect(await through.get('ada')).toBe(1)
    expect(rowsOf(users)).toEqual({ ada: 1, bob: 2 })

    await expect(open(cache, 'waiting', database()).set('1', 1)).rejects.toMatchObject({
      code: 'PERMISSION_DENIED',
    })
    expect(await commandAs('web', 'store pending --region waiting')).toMatchObject({
      code: 3,
      ...refusal('web'),
    })
  })

  it.each([
    [{ write: 'later' }, /regions\.carts\.write.*through.*behind/s],
    [{ maxPendingBytes: '1mb' }, /regions\.carts\.maxPendingBytes.*add `write: behind`/s],
    [{ write: 'behind', maxPendingBytes: '1kb' }, /regions\.carts\.maxPendingBytes.*64kb/s],
  ])('a node refuses to start with the region settings %j', async (carts, reason) => {
    using configured = configure(PORT + 5, 1, { regions: { carts } })
    const { code, stderr } = await launchCommand(configured.start(1)).ended
    expect(code).toBe(1)
    expect(stderr).toMatch(reason)
  })
})

describe('data stores with an embedded cache', () => {
  const regions = [
    { name: 'read' },
    { name: 'through', write: 'through' },
    { name: 'behind', write: 'behind' },
  ] as const

  it('read-through, write-through and write-behind regions each use their data store at the expected time', async () => {
    const cache = await connect({ ...PATIENT, embedded: { regions } })
    const [read, through, behind] = [database({ a: 1 }), database({ a: 1 }), database({ a: 1 })]
    expect(await cache.region('read', { store: read }).mget(['a', 'b'])).toEqual([1, undefined])
    expect(await cache.region('read').get('a')).toBe(1)
    await cache.region('through', { store: through }).set('a', 2)
    expect(rowsOf(through)).toEqual({ a: 2 })

    const later = cache.region('behind', { store: behind, flushInterval: NEVER })
    await Promise.all([later.delete('a'), later.set('b', 2)])
    expect(await later.mget(['a', 'b'])).toEqual([undefined, 2])
    expect(rowsOf(behind)).toEqual({ a: 1 })
    await cache.close()
    expect(rowsOf(behind)).toEqual({ b: 2 })
  })

  it.each([new Error('the database is down'), new StoreRefusal('too small')])(
    'close() rejects if a pending write cannot be stored in the database (%s)',
    async (failure) => {
      const cache = await connect({ ...PATIENT, embedded: { regions } })
      const store = database()
      store.failure = failure
      const region = cache.region('behind', { store, flushInterval: NEVER })
      const lost: string[] = []
      region.on('storeError', ({ keys }) => lost.push(...keys))
      await region.set('a', 1)
      await expect(cache.close()).rejects.toThrow(failure.message)
      await expect.poll(() => lost).toEqual(['a'])
    },
  )

  it('a process that exits without calling close flushes its pending writes first', async () => {
    const script = `
      import { connect } from 'ringcache'
      const cache = await connect({ embedded: { regions: [{ name: 'carts', write: 'behind' }] } })
      const store = { load: async () => new Map(), write: async ([{ key, value }]) => console.log(key, value) }
      await cache.region('carts', { store, flushInterval: 200 }).set('a', 1)
      console.log('acknowledged')`
    const cwd = resolve(import.meta.dirname, '../../..')
    const ended = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', script], { cwd })
    expect(ended.stdout.split('\n').toSorted()).toEqual(['', 'a 1', 'acknowledged'])
  })
})
