/** Tests access rules from the clients' point of view. */

import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { CacheError } from '../../../src/kernel/errors.ts'
import { GuardedCluster } from '../../support/clusters/guarded-cluster.ts'

const DENIED = 'PERMISSION_DENIED'

let guarded: GuardedCluster
afterEach(() => guarded.cluster.close())

const run = <T>(promise: Promise<T>): Promise<T> => guarded.cluster.run(promise)
const codeOf = (call: Promise<unknown>): Promise<string> => guarded.codeOf(call)

async function keysOf(cache: Cache, pattern = '*'): Promise<string[]> {
  const keys: string[] = []
  await run(
    (async () => {
      for await (const key of cache.scan(pattern)) keys.push(key)
    })(),
  )
  return keys.sort()
}

describe('without rules', () => {
  it('every caller may do everything', async () => {
    guarded = await GuardedCluster.open({ seed: 1 })
    const web = await guarded.connect('web')
    await run(web.set('a', 1))
    expect(await run(web.getAndDelete('a'))).toBe(1)
    await run(web.clear())
  })
})

describe('with rules', () => {
  it('a caller can perform exactly the operations that the rules allow', async () => {
    guarded = await GuardedCluster.open({ seed: 2 })
    await guarded.allow(
      { pattern: 'user:*', permissions: ['read', 'write'], roles: ['web'] },
      { pattern: 'admin:*', permissions: ['read', 'write', 'delete'], roles: ['operator'] },
    )
    const [web, operator, admin, nobody] = [
      await guarded.connect('web'),
      await guarded.connect('operator'),
      await guarded.connect('admin'),
      await guarded.connect('nobody'),
    ]
    await run(web.set('user:1', 'Ada'))
    expect(await run(web.get('user:1'))).toBe('Ada')
    expect(await codeOf(web.delete('user:1'))).toBe(DENIED)
    expect(await codeOf(web.get('admin:1'))).toBe(DENIED)
    expect(await codeOf(web.clear())).toBe(DENIED)
    expect(await codeOf(web.invalidateTags('t'))).toBe(DENIED)
    expect(await codeOf(nobody.get('user:1'))).toBe(DENIED)
    await run(operator.set('admin:1', 1))
    await run(operator.delete('admin:1'))
    expect(await codeOf(operator.get('user:1'))).toBe(DENIED)
    expect(await run(admin.get('user:1'))).toBe('Ada')
  })

  it('errors name the missing role, and do not reveal whether the key exists', async () => {
    guarded = await GuardedCluster.open({ seed: 3 })
    const admin = await guarded.connect('admin')
    await run(admin.set('order:1', 1))
    await guarded.allow(
      { pattern: 'order:*', permissions: ['read', 'write'], roles: ['shop'] },
      { pattern: 'user:*', permissions: ['read'], roles: ['web'] },
    )
    const web = await guarded.connect('web')
    const messages: string[] = []
    for (const key of ['order:1', 'order:2'])
      messages.push(
        await run(web.set(key, 2).then(String, (error: CacheError) => error.message.replaceAll(key, ''))),
      )
    expect(messages[0]).toContain(
      'write on this key of region default needs one of the roles admin, shop; this caller has the roles web',
    )
    expect(messages[1]).toBe(messages[0])
  })

  it('scans return only the keys that the caller may read', async () => {
    guarded = await GuardedCluster.open({ seed: 4 })
    const admin = await guarded.connect('admin')
    for (let i = 0; i < 30; i++) await run(admin.set(`${i % 3 === 0 ? 'user' : 'order'}:${i}`, i))
    await guarded.allow({ pattern: 'user:*', permissions: ['read'], roles: ['web'] })
    const web = await guarded.connect('web')
    expect((await keysOf(web)).length).toBe(10)
    expect(await keysOf(web, 'order:*')).toEqual([])
    expect((await keysOf(admin)).length).toBe(30)
    expect(await codeOf((await guarded.connect('nobody')).keys('*'))).toBe(DENIED)
  })

  it('a rule change takes effect on open streams, including subscriptions, watches and near caches', async () => {
    guarded = await GuardedCluster.open({ seed: 5 })
    const admin = await guarded.connect('admin')
    await run(admin.set('user:1', 'old'))
    const read = ['read'] as const
    await guarded.allow({ pattern: 'user:*', channels: ['news:*'], permissions: read, roles: ['web'] })
    const web = await guarded.connect('web', { nearCache: {} })
    expect(await run(web.get('user:1'))).toBe('old')
    const received: string[] = []
    await run(web.subscribe({ pattern: '*' }, (_, channel) => void received.push(channel)))
    const seen: string[] = []
    const watch = await run(web.watch({ pattern: '*' }))
    const watched = (async () => {
      for await (const change of watch) seen.push('key' in change ? change.key : change.type)
    })().catch((error: CacheError) => error.code)
    await guarded.cluster.time.advance(500)
    const publishAndWrite = async (): Promise<void> => {
      await run(admin.publish('news:1', 1))
      await run(admin.publish('secret', 1))
      await run(admin.set('user:2', 1))
      await run(admin.set('order:2', 1))
      await guarded.cluster.time.advance(1500)
    }
    await publishAndWrite()
    expect([received, seen]).toEqual([['news:1'], ['user:2']])
    await guarded.allow({ pattern: 'order:*', channels: ['secret'], permissions: read, roles: ['web'] })
    expect(await codeOf(web.get('user:1'))).toBe(DENIED)
    await publishAndWrite()
    expect([received, seen]).toEqual([
      ['news:1', 'secret'],
      ['user:2', 'order:2'],
    ])
    await run(watch.close())
    await run(watched)
  })

  it('a watch that loses its permission warns once, and resumes when the permission is restored', async () => {
    guarded = await GuardedCluster.open({ seed: 6 })
    const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
    onTestFinished(() => warn.mockRestore())
    const allow = (pattern: string) => guarded.allow({ pattern, permissions: ['read'], roles: ['web'] })
    await allow('user:*')
    const [admin, web] = [await guarded.connect('admin'), await guarded.connect('web')]
    const changes = (await run(web.watch('user:1')))[Symbol.asyncIterator]()
    await allow('order:*')
    await guarded.cluster.time.advance(10_000)
    expect(warn.mock.calls).toEqual([
      [
        expect.stringContaining('this caller has the roles web'),
        { type: 'CacheWarning', code: 'RINGCACHE_WATCH_REFUSED' },
      ],
    ])
    await allow('user:*')
    await run(admin.set('user:1', 'Ada'))
    expect((await run(changes.next())).value).toMatchObject({ type: 'set', value: 'Ada' })
  })
})
