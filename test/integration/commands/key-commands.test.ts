/** Tests `ringcache key` and `region clear` against real nodes. */

import { once } from 'node:events'
import { connect as dial } from 'node:net'
import { afterAll, beforeAll, beforeEach, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import { startProxy } from '../../../src/proxy/start.ts'
import { withConnectionOptions } from '../../harness/run-command.ts'
import { type NodeCluster, startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { ObservedNode } from '../../support/clusters/observed-node.ts'
import { runCommand } from '../../support/processes/commands.ts'
import { PATIENT } from '../../support/runner/patience.ts'

const PORT = 8180

let cluster: NodeCluster
let cache: Cache

beforeAll(async () => {
  cluster = await startNodeCluster(PORT, 3, {
    regions: { default: {}, sessions: { ttl: '30m', size: '64mb', maxEntries: 5000 } },
    replication: { partitions: 16, backlog: '16mb' },
    memory: { limit: '2gb' },
  })
  cache = await connect({ ...PATIENT, nodes: cluster.addresses })
})
afterAll(async () => {
  await cache.close()
  await cluster.close()
})
beforeEach(async () => {
  await cache.clear()
  await cache.region('sessions').clear()
})

/**
 * Runs a ringcache command against the cluster.
 * @param input the data for the command's stdin, which is never a terminal
 */
function ringcache(
  args: readonly string[],
  input: string | Buffer = '',
  addresses: readonly string[] = cluster.addresses,
) {
  return runCommand(withConnectionOptions(addresses, args), {}, input)
}

async function json<T>(...args: string[]): Promise<T> {
  const { code, stdout, stderr } = await ringcache([...args, '-o', 'json'])
  expect({ code, stderr }).toEqual({ code: 0, stderr: '' })
  return JSON.parse(stdout) as T
}

it('`key set` and `key get` use JSON, and exchange values with other clients', async () => {
  expect(await ringcache(['key', 'set', 'user:1', '{"name":"Ada","tags":[1,null]}'])).toEqual({
    code: 0,
    stdout: 'user:1 was stored\n',
    stderr: '',
  })
  expect(await cache.get('user:1')).toEqual({ name: 'Ada', tags: [1, null] })
  await ringcache(['key', 'set', 'at', '{"$date":"2026-01-31T12:00:00Z"}', '--ttl', '30m', '--tag', 'a,b'])
  const entry = await cache.getEntry('at')
  expect(entry).toMatchObject({ value: new Date('2026-01-31T12:00:00Z'), tags: ['a', 'b'] })
  expect(entry?.ttlRemaining).toBeGreaterThan(20 * 60_000)
  await cache.set('map', new Map([[1, 2n]]))
  expect((await ringcache(['key', 'get', 'map'])).stdout).toBe('{"$map":[[1,{"$bigint":"2"}]]}\n')
  expect(await json('key', 'get', 'at')).toMatchObject({
    region: 'default',
    key: 'at',
    value: { $date: '2026-01-31T12:00:00.000Z' },
    tags: ['a', 'b'],
  })
})

it('keys are listed, given a time to live and deleted', async () => {
  await cache.mset({ a: 1, b: 1 })
  expect((await ringcache(['key', 'ttl', 'a', '2d'])).stdout).toBe('expires in 2 days\n')
  expect(await cache.ttl('a')).toBeGreaterThan(86_400_000)
  expect((await ringcache(['key', 'delete', 'b', 'b', 'none'])).stdout).toBe('1 entry deleted\n')
  expect((await ringcache(['key', 'list'])).stdout).toBe('a\n')
})

it('`key set` accepts plain text, a value from stdin, and a condition', async () => {
  await ringcache(['key', 'set', 'text', '12', '--text'])
  expect(await cache.get('text')).toBe('12')
  await ringcache(['key', 'set', 'piped', '-'], '[1,\n2]\n')
  expect(await cache.get('piped')).toEqual([1, 2])
  expect(await ringcache(['key', 'set', 'text', '1', '--when', 'absent'])).toMatchObject({
    code: 3,
    stdout: 'not stored: text already exists\n',
  })
  expect(await cache.get('text')).toBe('12')
  expect(await ringcache(['key', 'set', 'other', '-'], Buffer.from([0xff]))).toMatchObject({
    code: 1,
    stderr: 'stdin is not UTF-8\n',
  })
})

it('a counter stays a counter when `key set` overwrites it', async () => {
  await cache.increment('visits', 5)
  await ringcache(['key', 'set', 'visits', '20'])
  expect(await cache.increment('visits')).toBe(21)
  await ringcache(['key', 'set', 'new', '1', '--counter'])
  expect(await cache.increment('new')).toBe(2)
})

it('`key set` refuses ambiguous input: unquoted text, an imprecise integer, or a time without a unit', async () => {
  const words = await ringcache(['key', 'set', 'a', 'hello'])
  expect(words.code).toBe(1)
  expect(words.stderr).toContain('to pass a string, use --text')
  const large = await ringcache(['key', 'set', 'a', '{"id":1234567890123456789}'])
  expect(large.code).toBe(1)
  expect(large.stderr).toContain('1234567890123456789')
  const seconds = await ringcache(['key', 'set', 'a', '1', '--ttl', '60'])
  expect(seconds.code).toBe(1)
  expect(seconds.stderr).toContain('write 60s or 60ms')
  expect(await cache.has('a')).toBe(false)
})

it('`key ttl` shows and changes the expiry time of an entry', async () => {
  await cache.set('a', 1)
  expect((await ringcache(['key', 'ttl', 'a'])).stdout).toBe('does not expire\n')
  await cache.expire('a', '2d')
  expect(await json('key', 'ttl', 'a', 'never')).toEqual({ region: 'default', key: 'a', ttlMs: null })
  expect(await cache.ttl('a')).toBe(Number.POSITIVE_INFINITY)
  for (const name of ['get', 'ttl'])
    expect(await ringcache(['key', name, 'none'])).toEqual({
      code: 3,
      stdout: '',
      stderr: 'there is no entry none in the region default\n',
    })
})

it('key list prints keys with their control characters escaped', async () => {
  await cache.mset({ 'a:1': 1, 'a:\u001b[2J': 1, 'b\n:1': 1 })
  const { stdout } = await ringcache(['key', 'list'])
  expect(stdout.trim().split('\n').sort()).toEqual(['"a:\\u001b[2J"', '"b\\n:1"', 'a:1'])
  const some = await json<{ keys: string[] }>('key', 'list', 'a:*')
  expect({ ...some, keys: some.keys.sort() }).toEqual({
    region: 'default',
    keys: ['a:\u001b[2J', 'a:1'],
    more: false,
  })
  expect(await json('key', 'list', 'nothing*')).toEqual({ region: 'default', keys: [], more: false })
  expect(await ringcache(['key', 'list', '-r', 'nope', '-o', 'json'])).toMatchObject({ code: 1, stdout: '' })
  const one = await ringcache(['key', 'list', '-n', '1'])
  expect(one.stdout.trim().split('\n')).toHaveLength(1)
  expect(one.stderr).toBe('there are more keys: use --limit or --all to list them\n')
})

it('keys that match a pattern are deleted only with --yes', async () => {
  await cache.mset({ 'a:2': 1, 'a:3': 1, b: 1 })
  expect(await ringcache(['key', 'delete', '--match', 'a:*'])).toEqual({
    code: 1,
    stdout: '',
    stderr:
      'this would delete 2 entries from the region default of the cluster ringcache. There is no terminal to ask for confirmation: add --yes to proceed\n',
  })
  expect((await ringcache(['key', 'delete', '--match', 'a:*', '--dry-run'])).stdout).toBe(
    '2 entries would be deleted\n',
  )
  expect(await cache.has('a:2')).toBe(true)
  expect(await json('key', 'delete', '--match', 'a:*', '--yes')).toMatchObject({ deleted: 2 })
  expect(await cache.keys()).toEqual(['b'])
  expect((await ringcache(['key', 'delete'])).code).toBe(1)
  expect((await ringcache(['key', 'delete', 'b', '--match', '*', '--yes'])).code).toBe(1)
  expect(await cache.has('b')).toBe(true)
})

it("`key explain` shows a key's partition, and the entry's version on each replica", async () => {
  await cache.set('cart:{ada}', [1], { ttl: '1h', durability: 'all' })
  // Wait until all replicas are in sync, because on a busy machine a slow follower may be out of sync for a while.
  using observed = new ObservedNode(cluster.addresses[0] as string)
  await expect.poll(() => observed.admin.clusterSafe({})).toMatchObject({ safe: true })
  interface Explained {
    readonly entry: object | null
    readonly copies: readonly { nodeId: string; role: string; version: number[] | null }[]
    readonly hashed: string
    readonly partition: number
  }
  const { entry, copies, hashed, partition } = await json<Explained>('key', 'explain', 'cart:{ada}')
  expect(entry).toMatchObject({ encoding: 'msgpack', tags: [] })
  expect(hashed).toBe('ada')
  expect(copies.map(({ role }) => role)).toEqual(['primary', 'backup', 'backup'])
  expect(new Set(copies.map(({ nodeId }) => nodeId)).size).toBe(3)
  for (const { version } of copies) expect(version).toEqual(copies[0]?.version)
  expect(copies[0]?.version).not.toBeNull()
  const none = await json<Explained>('key', 'explain', '{ada}')
  expect(none).toMatchObject({ entry: null, partition })
  const { stdout } = await ringcache(['key', 'explain', 'cart:{ada}'])
  expect(stdout).toMatch(/^expiry {5}expires in (60|5\d) min, at 2/m)
})

it('regions are listed with their entry counts and sizes, and cleared only with --yes', async () => {
  const sessions = cache.region('sessions')
  await sessions.mset(Object.fromEntries(Array.from({ length: 50 }, (_, i) => [`s:${i}`, 'x'.repeat(1000)])))
  const [, listed] = await json<{ bytes: number }[]>('region', 'list')
  expect(listed).toMatchObject({ name: 'sessions', entries: 50, maxEntries: 5000, ttlMs: 1_800_000 })
  expect(listed?.bytes).toBeGreaterThan(50_000)
  const { stdout } = await ringcache(['region', 'list'])
  expect(stdout).toMatch(/^sessions +50 +5000 +[\d.]+kb +64mb +30m /m)
  const refused = await ringcache(['region', 'clear', 'sessions'])
  expect(refused).toMatchObject({ code: 1, stdout: '' })
  expect(refused.stderr).toContain('delete 50 entries from the region sessions')
  expect((await sessions.stats()).entries).toBe(50)
  expect((await ringcache(['region', 'clear', 'sessions', '--yes'])).stdout).toBe('50 entries deleted\n')
  expect((await sessions.stats()).entries).toBe(0)
  expect(await ringcache(['region', 'clear', 'session', '--yes'])).toMatchObject({ code: 1, stdout: '' })
})

it('a command prints only the address and the reason when a node does not answer', async () => {
  const address = `127.0.0.1:${PORT + 9}`
  expect(await ringcache(['status'], '', [address])).toEqual({
    code: 2,
    stdout: '',
    stderr: `no answer from ${address}: connect ECONNREFUSED ${address}\n`,
  })
})

it('`tag invalidate` removes the tagged entries, or marks them stale with --stale', async () => {
  await cache.mset(['a', 'b', 'c'].map((key) => [key, key, { ttl: '1h', grace: '1h', tags: key }] as const))
  expect(await json('tag', 'invalidate', 'a')).toEqual({ region: 'default', tags: ['a'], mode: 'delete' })
  const stale = await ringcache(['tag', 'invalidate', 'b', 'none', '--stale', '--expire-after', '10m'])
  expect(stale).toEqual({
    code: 0,
    stdout: '2 tags invalidated in the region default\n',
    stderr: 'entries in other regions were not invalidated: name one with --region (sessions)\n',
  })
  expect(await ringcache(['tag', 'invalidate', 'c', '--region', 'sessions'])).toEqual({
    code: 0,
    stdout: '1 tag invalidated in the region sessions\n',
    stderr: '',
  })
  expect(await cache.mget(['a', 'b', 'c'])).toEqual([undefined, undefined, 'c'])
  expect(await cache.mget(['a', 'b'], { allowStale: true })).toEqual([undefined, 'b'])
})

it('`key get` shows a hash of the Redis proxy', async () => {
  const options = { ...PATIENT, nodes: cluster.addresses, databases: { 0: 'default' } }
  await using proxy = await startProxy({ ...options, listen: '127.0.0.1:0' })
  const socket = dial(proxy.port, '127.0.0.1')
  socket.write('HSET session:1 user ada\r\n')
  await once(socket, 'data')
  socket.destroy()
  expect(JSON.parse((await ringcache(['key', 'get', 'session:1'])).stdout)).toEqual({ user: 'ada' })
})
