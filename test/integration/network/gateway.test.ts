/**
 * Tests invalidation, atomic groups, rate limits, locks and streams through the gRPC API in proto/cache.proto. The
 * basic calls are tested in unary.test.ts.
 */

import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { readdirSync, readFileSync } from 'node:fs'
import { connect as connectHttp2 } from 'node:http2'
import { join } from 'node:path'
import { SignJWT } from 'jose'
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { CacheClient } from '../../../src/client/cache-client.ts'
import { connect } from '../../../src/client/connect.ts'
import { decodeHandle, encodeHandle } from '../../../src/node/gateway/lock-calls.ts'
import { THIS_BUILD } from '../../harness/launch.ts'
import { type NodeCluster, startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { MixedProcesses } from '../../support/processes/mixed-processes.ts'
import {
  codeOf,
  type OpenStream,
  type Reply,
  requestFrame,
  Stub,
  text,
} from '../../support/protocol/grpc-stub.ts'
import { PATIENT, until } from '../../support/runner/patience.ts'
import { folderForSuite } from '../../support/runner/temporary-folder.ts'

const FIRST_PORT = 25_400
const SECRET = 'a secret of at least thirty-two bytes'
const folder = folderForSuite()

let cluster: NodeCluster
let cache: Cache
/** `a`, `b` and `c` are gRPC stubs, each connected to a different node. */
let a: Stub
let b: Stub
let c: Stub

function tokenOf(role: string, id = 'valid', lastsS = 3600): Promise<string> {
  return new SignJWT({ roles: [role] })
    .setProtectedHeader({ alg: 'HS256' })
    .setSubject(role)
    .setJti(id)
    .setExpirationTime(Math.ceil(Date.now() / 1000) + lastsS)
    .sign(Buffer.from(SECRET))
}

function stubWith(token: string | undefined, service?: 'Admin'): Stub {
  const stub = new Stub(cluster.addresses[0] as string, token, service)
  onTestFinished(() => stub.close())
  return stub
}

function auditLog(): string {
  return readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((file) => readFileSync(join(file.parentPath, file.name), 'utf8'))
    .join()
}

/** Returns the number of callers that are waiting for the lock. */
async function waiting(key: string): Promise<number | undefined> {
  return (await (cache as CacheClient).locks.find(key))?.waiting
}

beforeAll(async () => {
  cluster = await startNodeCluster(FIRST_PORT, 3, {
    auth: { jwt: { secret: SECRET, leeway: '0s' } },
    audit: { folder },
    access: [
      { pattern: '*', permissions: ['read', 'write', 'delete'], roles: ['web'] },
      { channels: ['*'], permissions: ['read', 'write'], roles: ['web'] },
      { pattern: 'open:*', permissions: ['read'], roles: ['guest'] },
      { channels: ['open:*'], permissions: ['read'], roles: ['guest'] },
    ],
    regions: { other: { ttl: '1h' } },
  })
  const token = await tokenOf('web')
  ;[a, b, c] = cluster.addresses.map((address) => new Stub(address, token)) as [Stub, Stub, Stub]
  cache = await connect({ ...PATIENT, nodes: cluster.addresses, auth: { token } })
})
// The client inside a node warns of each option that it does not know, which would be a field that has no effect.
const emitWarning = vi.spyOn(process, 'emitWarning')
afterEach(() => {
  const texts = emitWarning.mock.calls.map(([text]) => text)
  emitWarning.mockClear()
  expect(texts).toEqual([])
})
afterAll(async () => {
  for (const stub of [a, b, c]) stub?.close()
  await cache?.close()
  await cluster?.close()
})

it('a large request without a token is refused before the node reserves memory for it', async () => {
  const session = connectHttp2(`http://${cluster.addresses[0]}`)
  onTestFinished(() => session.destroy())
  const path = '/ringcache.v1.Cache/Set'
  const stream = session.request({ ':method': 'POST', ':path': path, 'content-type': 'application/grpc' })
  stream.on('error', () => {})
  stream.write(requestFrame('Set', { key: 'k', value: { data: Buffer.alloc(10_000_000) } }).subarray(0, 100))
  const [headers] = await once(stream, 'response')
  expect(headers['ringcache-code']).toBe('UNAUTHENTICATED')
  expect((await a.call('Set', { key: 'large', value: { data: Buffer.alloc(100_000) } })).applied).toBe(true)
})

describe('gRPC calls on entries', () => {
  it('a caller can invalidate entries by tag or by pattern', async () => {
    await cache.mset({ 'page:1': 1, 'page:2': 2 }, { tags: ['product:1'] })
    await cache.set('page:3', 3, { tags: ['product:3'], ttl: '1h', grace: '1h' })
    await cache.mset({ 'user:1': 1, 'user:2': 2, 'user:10': 10 })
    await a.call('InvalidateTags', { tags: ['product:1', 'unused'] })
    expect(await cache.mget(['page:1', 'page:2', 'page:3'])).toEqual([undefined, undefined, 3])
    await b.call('InvalidateTags', { tags: ['product:3'], keepStale: true })
    expect([await cache.get('page:3'), await cache.get('page:3', { allowStale: true })]).toEqual([
      undefined,
      3,
    ])
    expect(await c.call('InvalidatePattern', { pattern: 'user:?' })).toEqual({ removed: 2 })
    expect(await cache.keys('user:*')).toEqual(['user:10'])
  })

  it('Touch, GetAndDelete, DeleteIf, majority reads and linearizable reads work', async () => {
    const entry = { region: 'other', key: 'k' }
    const { version: old } = await a.call('Set', { ...entry, value: text('1'), ttlMs: 600_000 })
    expect(await b.call('Touch', entry)).toEqual({ found: true })
    // Touch restarts the entry's own time to live, and not the longer one of the region.
    expect(await cache.region('other').ttl('k')).toBeLessThanOrEqual(600_000)
    const { version } = await a.call('Set', { ...entry, value: text('2') })
    for (const read of ['READ_MAJORITY', 'READ_LINEARIZABLE'])
      expect((await c.call('Get', { ...entry, read })).entry.version).toEqual(version)
    expect(await b.call('DeleteIf', { ...entry, version: old })).toEqual({ deleted: false })
    expect(await b.call('DeleteIf', { ...entry, version })).toEqual({ deleted: true })
    expect(await b.call('Touch', entry)).toEqual({ found: false })

    const compressed = 'ticket '.repeat(1000)
    await cache.set('ticket', compressed)
    const takers = await Promise.all([a, b, c].map((stub) => stub.call('GetAndDelete', { key: 'ticket' })))
    expect(takers.filter(({ found }) => found).map(({ value }) => String(value.data))).toEqual([compressed])
  })

  it.for(['primary', 'replica', 'nearest', 'majority', 'linearizable'])(
    'Get and Has read in the mode %s if the request asks for it, also in a batch',
    async (read) => {
      const data = randomBytes(1_500_000)
      await cache.set('mode', data, { durability: 'all' })
      using getEntry = vi.spyOn(CacheClient.prototype, 'getEntry')
      using has = vi.spyOn(CacheClient.prototype, 'has')
      const request = { key: 'mode', read: `READ_${read.toUpperCase()}` }
      for (const stub of [a, b, c]) {
        expect(data.equals((await stub.call('Get', request)).entry.value.data)).toBe(true)
        expect(await stub.call('Has', request)).toEqual({ found: true })
        await stub.call('Batch', { operations: [{ get: request }, { has: request }] })
      }
      const modes = [...getEntry.mock.calls, ...has.mock.calls].map(([, options]) => options?.read)
      expect(modes).toEqual(Array(12).fill(read))
    },
  )

  it('a batch supports touch, getAndDelete, deleteIf and rateLimit', async () => {
    const other = cache.region('other')
    await other.mset({ b1: 'x', b2: 'y' })
    const operations = [
      { touch: { key: 'b1' } },
      { getAndDelete: { key: 'b2' } },
      { deleteIf: { key: 'b3', version: await other.set('b3', 'z') } },
      { rateLimit: { key: 'b4', limit: 2, windowMs: 600_000 } },
    ]
    expect((await a.call('Batch', { region: 'other', operations })).results).toMatchObject([
      { touch: { found: true } },
      { getAndDelete: { value: text('y') } },
      { deleteIf: { deleted: true } },
      { rateLimit: { allowed: true, remaining: 1 } },
    ])
  })

  it('an atomic group applies either all of its writes or none', async () => {
    await cache.mset({ '{c}:old': 'x', '{c}:coupon': 'ten' })
    const limit = { key: '{c}:limit', limit: 1, windowMs: 600_000 }
    const writes = [
      { set: { key: '{c}:item', value: text('book'), tags: ['cart'] } },
      { increment: { key: '{c}:total', by: 5 } },
      { delete: { key: '{c}:old' } },
      { getAndDelete: { key: '{c}:coupon' } },
      { rateLimit: limit },
    ]
    const checks = [{ key: '{c}:item', condition: { absent: true } }]
    const { applied, results } = await a.call('Atomic', { checks, writes })
    const { version } = (await b.call('Get', { key: '{c}:item' })).entry
    expect([applied, ...results]).toMatchObject([
      true,
      { set: { version } },
      { increment: { value: 5 } },
      { delete: { deleted: true } },
      { getAndDelete: { value: text('ten') } },
      { rateLimit: { allowed: true } },
    ])
    const current = { key: '{c}:item', condition: { version } }
    expect(await b.call('Atomic', { checks, writes })).toMatchObject({
      reason: 'failedCheck',
      failedCheck: 0,
    })
    expect(await b.call('Atomic', { checks: [current, ...checks], writes })).toMatchObject({
      applied: false,
      failedCheck: 1,
    })
    expect(await c.call('Atomic', { checks: [current], writes })).toMatchObject({
      applied: false,
      refusedBy: { key: limit.key, rateLimit: { allowed: false } },
    })
    expect(await cache.get('{c}:total')).toBe(5)
  })
})

it.each([
  ['ALGORITHM_FIXED', 'fixed'],
  ['ALGORITHM_SLIDING', 'sliding'],
  ['ALGORITHM_TOKEN_BUCKET', 'token-bucket'],
] as const)(
  'gRPC calls to any node and ringcache clients count towards the same rate limit (%s)',
  async (name, algorithm) => {
    const request = { key: name, limit: 7, windowMs: 3_600_000, algorithm: name }
    await cache.rateLimit(name, { limit: 7, window: '1h', algorithm })
    const answers = await Promise.all(
      [a, b, c, a, b].map((stub) => stub.call('RateLimit', { ...request, cost: 2 })),
    )
    expect(answers.filter(({ allowed }) => allowed)).toHaveLength(3)
    const blocked = await c.call('RateLimit', { ...request, blockForMs: 36_000_000 })
    expect(blocked).toMatchObject({ allowed: false, remaining: 0 })
    expect(blocked.retryAfterMs).toBeGreaterThan(3_600_000)
  },
)

it('an empty atomic group is applied', async () => {
  expect(await a.call('Atomic', {})).toMatchObject({ applied: true })
})

it('a rate limit takes any number of milliseconds, because the fields name their unit', async () => {
  const request = { key: 'odd', limit: 1, windowMs: 3_600_001, blockForMs: 60.5 }
  expect(await a.call('RateLimit', request)).toMatchObject({ allowed: true, remaining: 0 })
})

describe('a lock', () => {
  const LONG = { ttlMs: 30_000 }

  it('can be acquired, extended and released through different nodes, with increasing fencing tokens', async () => {
    const lock = { ...LONG, key: 'report' }
    const first = await a.call('AcquireLock', lock)
    expect(first.validForMs).toBeLessThanOrEqual(27_000)
    expect(await b.call('AcquireLock', lock)).toMatchObject({ acquired: false, handle: '' })
    expect(await cache.tryLock('report')).toBeUndefined()
    const next = b.call('AcquireLock', { ...lock, waitMs: 25_000 })
    await until(async () => (await waiting('report')) === 1)
    expect((await b.call('ExtendLock', first)).validForMs).toBeGreaterThan(0)
    expect(await c.call('ReleaseLock', first)).toEqual({ released: true })
    const second = await next
    expect(BigInt(second.fencingToken)).toBeGreaterThan(BigInt(first.fencingToken))
    // The former holder can neither extend nor release the new holder's lock.
    expect(await codeOf(a.call('ExtendLock', first))).toBe('LOCK_LOST')
    expect(await a.call('ReleaseLock', first)).toEqual({ released: false })
    expect(await a.call('ReleaseLock', second)).toEqual({ released: true })
    await using own = await cache.lock('report')
    expect(own.fencingToken).toBeGreaterThan(BigInt(second.fencingToken))
  })

  it('expires after its time to live if its holder does not extend it', async () => {
    const lock = { region: 'other', key: 'forgotten' }
    const first = await a.call('AcquireLock', { ...lock, ttlMs: 500, waitMs: 25_000 })
    expect((await b.call('AcquireLock', { ...lock, waitMs: 25_000 })).acquired).toBe(true)
    expect(await codeOf(c.call('ExtendLock', first))).toBe('LOCK_LOST')
  })

  it('is not given to a caller who has stopped waiting', async () => {
    const lock = { ...LONG, key: 'left' }
    const held = await a.call('AcquireLock', lock)
    await expect(b.call('AcquireLock', { ...lock, waitMs: 30_000 }, 200)).rejects.toMatchObject({ code: 4 })
    await until(async () => (await waiting('left')) === 0)
    await a.call('ReleaseLock', held)
    expect((await c.call('AcquireLock', { ...lock, waitMs: 10_000 })).acquired).toBe(true)
  })

  it('has a handle with a stable encoding, so that later versions can read it', () => {
    const attempt = { client: '0102030405060708', number: 9 }
    const lock = { region: 'r', key: 'k', attempt, token: { epoch: 300, sequence: 5 }, ttlMs: 100 }
    const handle = Buffer.from('0172016b010203040506070809ac020564', 'hex').toString('base64url')
    expect([encodeHandle(lock), decodeHandle(handle)]).toEqual([handle, lock])
  })
})

describe('the gRPC streams Subscribe and Watch', () => {
  const LARGE = Buffer.alloc(60_000)

  async function readUntil(stream: OpenStream, isLast: (reply: Reply) => boolean): Promise<Reply[]> {
    const replies = [await stream.next()]
    while (!isLast(replies.at(-1))) replies.push(await stream.next())
    return replies
  }

  it('carry messages between plain gRPC clients and ringcache clients', async () => {
    {
      using one = await a.open('Subscribe', { channel: 'news:1' })
      using all = await b.open('Subscribe', { pattern: 'news:*' })
      await using own = await cache.subscribe('news:1')
      expect([one.first.event, all.first.event]).toEqual(['started', 'started'])
      expect(await c.call('Publish', { channel: 'news:1', value: text('a') })).toEqual({ receivers: 3 })
      await cache.publish('news:1', 'b'.repeat(5000))
      expect((await own[Symbol.asyncIterator]().next()).value).toEqual({ channel: 'news:1', message: 'a' })
      await own.close()
      // Publish a message with corrupt LZ4 data, which subscribers should see as a gap.
      await c.call('Publish', { channel: 'news:1', value: { data: Buffer.from([200, 1, 255]), lz4: true } })
      for (const stream of [one, all]) {
        expect((await stream.next()).message).toMatchObject({ channel: 'news:1', value: text('a') })
        expect((await stream.next()).message.value).toMatchObject(text('b'.repeat(5000)))
        expect((await stream.next()).event).toBe('gap')
      }
    }
    await expect.poll(() => cache.publish('news:1', 'c')).toBe(0)
  })

  it('drop messages for a reader that is far behind, report a gap, and then continue', async () => {
    using slow = await a.open('Subscribe', { channel: 'flood' })
    using marker = await a.open('Subscribe', { channel: 'flood' })
    for (let i = 0; i < 100; i++) {
      await b.call('Publish', { channel: 'flood', value: { data: Buffer.concat([Buffer.of(i), LARGE]) } })
      expect((await marker.next()).message.value.data[0]).toBe(i)
    }
    const kept = (await readUntil(slow, ({ event }) => event === 'gap')).slice(0, -1)
    expect(kept.map(({ message }) => message.value.data[0])).toEqual(kept.map((_, i) => i))
    expect(kept.length).toBeLessThan(60)
    await cache.publish('flood', 'again')
    await readUntil(slow, ({ message }) => String(message?.value.data) === 'again')
  })

  it('report changes to entries, and can be resumed at another node with a cursor', async () => {
    const name = { region: 'other', pattern: 'w:*' }
    const other = cache.region('other')
    using watch = await a.open('Watch', name)
    await other.set('w:1', 'Ada')
    const set = await watch.next()
    expect(set.change).toMatchObject({ type: 'CHANGE_SET', key: 'w:1', value: text('Ada') })
    await other.delete('w:1')
    using resumed = await b.open('Watch', { ...name, cursor: set.cursor })
    expect((await resumed.next()).change).toEqual({ type: 'CHANGE_DELETE', key: 'w:1', value: null })
    await other.set('w:2', 'Grace')
    expect((await resumed.next()).change.key).toBe('w:2')
    await other.clear()
    expect((await resumed.next()).event).toBe('gap')
  })

  it('give each watcher of a large change its bytes, and report a set above 64 KiB without the value', async () => {
    const name = { pattern: '{large}:*' }
    using one = await a.open('Watch', name)
    using other = await a.open('Watch', name)
    const values = [20_000, 100_000, 60_000].map((bytes) => randomBytes(bytes))
    for (const data of values) await b.call('Set', { key: '{large}:1', value: { data } })
    for (const stream of [one, other]) {
      const changes = [await stream.next(), await stream.next(), await stream.next()].map(
        ({ change }) => change,
      )
      expect(changes.map(({ type }) => type)).toEqual(values.map(() => 'CHANGE_SET'))
      expect(changes.map(({ value }) => value?.data)).toEqual([values[0], undefined, values[2]])
    }
  })

  it('deliver every change once to a slow watcher, including the changes of atomic groups', async () => {
    using slow = await a.open('Watch', { pattern: '{slow}:*' })
    const keys = Array.from({ length: 90 }, (_, i) => `{slow}:${i}`)
    for (let i = 0; i < keys.length; i += 3)
      await b.call('Atomic', {
        writes: keys.slice(i, i + 3).map((key) => ({ set: { key, value: { data: LARGE } } })),
      })
    const replies = await readUntil(slow, ({ change }) => change?.key === keys.at(-1))
    expect(replies.map(({ change }) => change?.key)).toEqual(keys)
  })

  it('deliver every change when a primary is killed, even to a watcher that has paused reading', async () => {
    await using processes = new MixedProcesses(FIRST_PORT + 10, 3, { replication: { partitions: 64 } })
    const children = processes.ids.map((id) => processes.start(id, THIS_BUILD))
    await using writer = await connect({ ...PATIENT, nodes: processes.addresses })
    await processes.safe()
    const stub = new Stub(processes.addresses[0] as string)
    onTestFinished(() => stub.close())
    // Open the streams without a deadline. For such streams, the node applies a timeout of 2 seconds to each call that
    // it makes on the stream's behalf.
    using quick = await stub.open('Watch', { pattern: '*' }, Number.POSITIVE_INFINITY)
    using paused = await stub.open('Watch', { pattern: '*' }, Number.POSITIVE_INFINITY)
    const keysOf = async (stream: OpenStream, count: number): Promise<string[]> => {
      const keys: string[] = []
      while (keys.length < count) keys.push((await stream.next()).change?.key ?? 'a gap')
      return keys.sort()
    }
    const before = Array.from({ length: 60 }, (_, i) => `before:${i}`).sort()
    const after = Array.from({ length: 30 }, (_, i) => `after:${i}`).sort()
    const first = keysOf(quick, before.length)
    for (const key of before) await stub.call('Set', { key, value: { data: LARGE } })
    expect(await first).toEqual(before)

    children[2]?.kill('SIGKILL')
    const [late, rest] = await Promise.all([
      keysOf(paused, before.length + after.length),
      keysOf(quick, after.length),
      ...after.map((key) => writer.set(key, 1)),
    ])
    expect([late, rest]).toEqual([[...after, ...before], after])
  })

  it('show only what the caller may read', async () => {
    const guest = stubWith(await tokenOf('guest'))
    using messages = await guest.open('Subscribe', { pattern: '*' })
    using changes = await guest.open('Watch', { pattern: '*' })
    for (const name of ['secret:{1}', 'open:{1}'])
      await Promise.all([cache.publish(name, 1), cache.set(name, 1)])
    expect([(await messages.next()).message.channel, (await changes.next()).change.key]).toEqual([
      'open:{1}',
      'open:{1}',
    ])
  })

  it('stop delivering a key or channel when the caller loses the permission to read it', async () => {
    const admin = stubWith(await tokenOf('admin'), 'Admin')
    const guest = stubWith(await tokenOf('guest'))
    const rule = { pattern: 'lent:*', channels: ['lent:*'], permissions: ['read'], roles: ['guest'] }
    const change = async (action: string, code: string): Promise<void> => {
      await admin.call('ChangeAccess', { action, rule })
      // Check enough keys to reach all nodes, because each node learns of the rule separately.
      for (let i = 0; i < 24; i++)
        await expect.poll(() => codeOf(guest.call('Has', { key: `lent:{${i}}` }))).toBe(code)
    }
    await change('ALLOW', 'OK')
    using messages = await guest.open('Subscribe', { pattern: '*' })
    using changes = await guest.open('Watch', { pattern: '*:{2}' })
    using channel = await guest.open('Subscribe', { channel: 'lent:{2}' })
    using key = await guest.open('Watch', { key: 'lent:{2}' })
    using channels = await guest.open('Subscribe', { pattern: 'lent:*' })
    using keys = await guest.open('Watch', { pattern: 'lent:*' })
    const lent = [channel, key, channels, keys]
    const write = (name: string, value: string): Promise<unknown> =>
      Promise.all([cache.publish(name, value), cache.set(name, value)])
    const nextValue = async (stream: OpenStream): Promise<string> => {
      const { message, change } = (await readUntil(stream, ({ event }) => event !== 'gap')).at(-1)
      return String((message ?? change).value.data)
    }
    await write('lent:{2}', 'before')
    for (const stream of [messages, changes, ...lent]) expect(await nextValue(stream)).toBe('before')

    await change('DENY', 'PERMISSION_DENIED')
    await write('lent:{2}', 'secret')
    await write('open:{2}', 'after')
    for (const stream of [messages, changes]) expect(await nextValue(stream)).toBe('after')
    for (const stream of lent) expect(await codeOf(nextValue(stream))).toBe('PERMISSION_DENIED')
    expect(await codeOf(guest.open('Watch', { pattern: 'lent:*' }))).toBe('PERMISSION_DENIED')
  })

  it('revoking a token ends only the streams that were opened with that token', async () => {
    const leaver = stubWith(await tokenOf('web', 'leaver'))
    using messages = await leaver.open('Subscribe', { channel: 'quiet' })
    using changes = await leaver.open('Watch', { key: 'quiet' })
    using staying = await a.open('Subscribe', { channel: 'quiet' })
    await stubWith(await tokenOf('admin'), 'Admin').call('RevokeCredential', { id: 'leaver' })
    for (const stream of [messages, changes]) expect(await codeOf(stream.next())).toBe('UNAUTHENTICATED')
    await cache.publish('quiet', 'still')
    expect((await staying.next()).message.value).toMatchObject(text('still'))
    await expect.poll(auditLog).toContain('client.expired')
    // The earlier tests released their locks normally, so the audit log must not show any lock as forcibly broken.
    expect(auditLog()).not.toContain('lock.broken')
  })

  it('end when their token expires', async () => {
    let stream: OpenStream | undefined
    // Retry with longer lifetimes, because on a slow machine a short-lived token may expire before the stream opens.
    for (let lastsS = 1; stream === undefined; lastsS *= 2) {
      const brief = stubWith(await tokenOf('web', 'brief', lastsS))
      stream = await brief.open('Subscribe', { channel: 'brief' }).catch(() => undefined)
    }
    await expect(stream.next()).rejects.toMatchObject({
      code: 16,
      details: expect.stringContaining('expired'),
    })
  })
})

describe('refusals', () => {
  const run = (stub: Stub, method: string, request: object): Promise<string> =>
    codeOf(['Subscribe', 'Watch'].includes(method) ? stub.open(method, request) : stub.call(method, request))

  it('each call is refused without credentials or without the required permission', async () => {
    const key = 'guarded'
    const version = await cache.set(key, 1, { tags: [key] })
    const { handle } = await a.call('AcquireLock', { key, ttlMs: 30_000 })
    const calls = Object.entries({
      Touch: { key },
      GetAndDelete: { key },
      DeleteIf: { key, version },
      Atomic: { writes: [{ delete: { key } }] },
      InvalidateTags: { tags: [key] },
      RateLimit: { key, limit: 1, windowMs: 1 },
      AcquireLock: { key },
      ExtendLock: { handle },
      ReleaseLock: { handle },
      Publish: { channel: key, value: text('x') },
      Subscribe: { channel: key },
      Watch: { key },
      InvalidatePattern: { pattern: 'open:*' },
    })
    await cache.set('open:guarded', 1)
    for (const [token, code] of [
      [await tokenOf('guest'), 'PERMISSION_DENIED'],
      [undefined, 'UNAUTHENTICATED'],
    ]) {
      const stub = stubWith(token)
      const codes = await Promise.all(
        calls.map(async ([method, request]) => [method, await run(stub, method, request)]),
      )
      expect(codes).toEqual(calls.map(([method]) => [method, code]))
    }
    expect(await cache.mget([key, 'open:guarded'])).toEqual([1, 1])
  })

  it('invalid requests are refused with the matching error code', async () => {
    const set = { key: '{a}', value: text('x') }
    const limit = { key: 'k', limit: 1, windowMs: 1 }
    const cases: [string, object, string?][] = [
      ['DeleteIf', { key: 'k' }],
      ['InvalidateTags', { tags: [''] }],
      ['InvalidatePattern', {}],
      ['Atomic', { writes: [{}] }],
      ['Atomic', { checks: [{ key: 'k' }] }],
      ['Atomic', { writes: [{ set: { ...set, region: 'other' } }] }],
      ['Atomic', { writes: [{ set: { ...set, durability: 'DURABILITY_ALL' } }] }],
      ['Atomic', { writes: [{ set: { ...set, condition: { absent: true } } }] }],
      ['Atomic', { writes: [...'abcdefgh'].map((key) => ({ delete: { key } })) }],
      ['RateLimit', { ...limit, limit: 0 }],
      ['RateLimit', { ...limit, windowMs: Number.NaN }],
      ['RateLimit', { ...limit, algorithm: 9 }],
      ['AcquireLock', { key: '' }],
      ['AcquireLock', { key: 'k', ttlMs: 30_001 }],
      ['AcquireLock', { key: 'k', waitMs: Number.POSITIVE_INFINITY }],
      ['ExtendLock', {}],
      ['ReleaseLock', { handle: 'nonsense' }],
      ['Publish', { channel: 'c' }],
      ['Subscribe', {}],
      ['Subscribe', { channel: 'news:*' }],
      ['Subscribe', { channel: 'c', region: 'nowhere' }, 'UNKNOWN_REGION'],
      ['Watch', { pattern: '' }],
      ['Watch', { key: 'k', cursor: 'nonsense' }],
    ]
    for (const [method, request, code = 'INVALID_ARGUMENT'] of cases)
      expect([method, request, await run(a, method, request)]).toEqual([method, request, code])
    const value = { data: Buffer.alloc(5 * 2 ** 20) }
    expect(await run(a, 'Publish', { channel: 'c', value })).toBe('VALUE_TOO_LARGE')
  })
})

it('streams that share a message each get it whole, and compressed only if they accept that', async () => {
  const accepts = [true, false, true, false]
  const streams = await Promise.all(
    accepts.map((acceptLz4) => a.open('Subscribe', { channel: 'shared', acceptLz4 })),
  )
  for (const letter of 'xyz') {
    const data = Buffer.alloc(50_000, letter)
    await cache.publish('shared', data)
    const values = await Promise.all(streams.map(async (stream) => (await stream.next()).message.value))
    expect(values.map(({ lz4 }) => lz4)).toEqual(accepts)
    expect(values.map((value) => data.equals(value.data))).toEqual([false, true, false, true])
    expect(values[0]).toEqual(values[2])
  }
  for (const stream of streams) stream[Symbol.dispose]()
})

it('a node refuses excess streams and lock requests, but still serves other calls on the same connection', async () => {
  const many = <T>(start: (i: number) => T): T[] => Array.from({ length: 1024 }, (_, i) => start(i))
  const stub = stubWith(await tokenOf('web'))
  const streams = await Promise.all(many((i) => stub.open('Watch', { key: `many:${i}` })))
  expect(await codeOf(a.open('Subscribe', { channel: 'many' }))).toBe('OVERLOADED')
  await a.call('Set', { key: 'many:7', value: text('x') })
  expect(await streams[7]?.next()).toMatchObject({ change: { key: 'many:7' } })

  const lock = { key: 'many', ttlMs: 30_000 }
  const held = await a.call('AcquireLock', lock)
  const turns = many(async () =>
    stub.call('ReleaseLock', await stub.call('AcquireLock', { ...lock, waitMs: 30_000 })),
  )
  await until(async () => (await waiting('many')) === 1024, 50)
  expect(await codeOf(stub.call('AcquireLock', lock))).toBe('OVERLOADED')
  expect(await stub.call('ReleaseLock', held)).toEqual({ released: true })
  expect(await Promise.race(turns)).toEqual({ released: true })
  await Promise.allSettled(turns)
  for (const stream of streams) stream[Symbol.dispose]()
  await expect.poll(() => codeOf(a.open('Subscribe', { channel: 'many' }))).toBe('OK')
})

// This test must run last, because it stops a node.
it('stopping a node ends its streams, but locks that were acquired through the node stay valid', async () => {
  using messages = await c.open('Subscribe', { channel: 'last' })
  using changes = await c.open('Watch', { key: 'last' })
  using elsewhere = await a.open('Subscribe', { pattern: 'last*' })
  const lock = await c.call('AcquireLock', { key: 'last', ttlMs: 30_000 })
  const stopped = cluster.nodes[2]?.close(5000)
  for (const stream of [messages, changes]) expect(await codeOf(stream.next())).toBe('UNAVAILABLE')
  await stopped
  expect(await a.call('ReleaseLock', lock)).toEqual({ released: true })
  await expect.poll(() => cache.publish('last', 1)).toBe(1)
  // On a busy machine, the subscriber may follow too late, and then has a gap first.
  await expect.poll(async () => (await elsewhere.next()).event).toBe('message')
})
