import { createHash, randomBytes } from 'node:crypto'
import { join } from 'node:path'
import type { Cache } from 'ringcache'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { runCommand } from '../support/processes/commands.ts'
import { RealCluster, virtual } from './clusters.ts'

const TOKENS = { web: randomBytes(32).toString('hex'), billing: randomBytes(32).toString('hex') }
const hashOf = (token: string): string => `sha256:${createHash('sha256').update(token).digest('hex')}`
const newKey = (id: string) => ({ id, key: randomBytes(32) })

const cluster = new RealCluster(25680, 1).configure(`
replication: { partitions: 4 }
auth:
  tokens:
    - { name: shop, hash: '${hashOf(TOKENS.web)}', roles: [web] }
    - { name: accounts, hash: '${hashOf(TOKENS.billing)}', roles: [billing] }
access:
  - { pattern: 'cart:*', permissions: [read, write], roles: [web] }
  - { pattern: '*', permissions: [read, write, delete], roles: [billing] }
`)
const certificate = (name: string): string => join(cluster.folder, 'certs', name)
const tls = { ca: certificate('ca.crt') }
const asBilling = { tls, auth: { token: TOKENS.billing } }
let web: Cache
let billing: Cache

beforeAll(async () => {
  expect(await runCommand(['cert', 'init', '--config', cluster.file])).toMatchObject({ code: 0 })
  await cluster.start()
  web = await cluster.connect({ tls, auth: { token: TOKENS.web } })
  billing = await cluster.connect(asBilling)
})
afterAll(() => cluster.close())

describe('a secured cluster', () => {
  it('accepts a client that authenticates with a certificate', async () => {
    const cache = await cluster.connect({
      tls: { ...tls, cert: certificate('admin.crt'), key: certificate('admin.key') },
    })
    await cache.set('notice', 'closed today')
    expect(await billing.get('notice')).toBe('closed today')
  })

  it.for([
    ['without TLS', { auth: asBilling.auth }],
    ['without credentials', { tls }],
    ['with a wrong token', { tls, auth: { token: 'x'.repeat(64) } }],
  ] as const)('refuses a client %s', async ([, options]) => {
    await expect(cluster.connect(options)).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
  })

  it('allows each role only the operations that the access rules grant for the key', async () => {
    await web.set('cart:1', ['lamp'])
    expect(await web.get('cart:1')).toEqual(['lamp'])
    await expect(web.delete('cart:1')).rejects.toMatchObject({ code: 'PERMISSION_DENIED' })
    await expect(web.get('invoice:1')).rejects.toMatchObject({ code: 'PERMISSION_DENIED' })
    expect(await billing.delete('cart:1')).toBe(true)
    expect(await web.get('cart:1')).toBeUndefined()
  })

  it('hides an entry that is reserved for another role', async () => {
    await billing.set('cart:2', ['desk'], { accessControl: { roles: ['billing'] } })
    expect([await billing.get('cart:2'), await web.get('cart:2')]).toEqual([['desk'], undefined])
  })
})

describe('value encryption', () => {
  it('a client without the encryption key can read only unencrypted values', async () => {
    const encryption = { keys: [newKey('one')], algorithm: 'AES-256-GCM', enabled: false } as const
    const cache = await cluster.connect({ ...asBilling, encryption })
    await cache.set('iban', 'DE02', { encryption: true })
    await cache.set('currency', 'EUR')
    expect(await cache.get('iban')).toBe('DE02')
    expect(await billing.get('currency')).toBe('EUR')
    await expect(billing.get('iban')).rejects.toThrow(/encrypted/)
  })

  it('values stay readable when the encryption keys are rotated', async () => {
    const [old, current] = [newKey('old'), newKey('current')]
    const withKeys = (...keys: (typeof old)[]) =>
      cluster.connect({ ...asBilling, keyPrefix: 'vault:', encryption: { keys } })
    await (await withKeys(old)).set('iban', 'DE02')
    const after = await withKeys(current)
    await expect(after.get('iban')).rejects.toThrow(/old/)
    expect(await (await withKeys(current, old)).reencrypt()).toMatchObject({ reencrypted: 1, failed: 0 })
    expect(await after.get('iban')).toBe('DE02')
  })

  it('a running client encrypts with a new master key as soon as it has refreshed its keys', () => {
    const [old, current] = [newKey('old'), newKey('current')]
    let keys = [old]
    const client = { encryption: { keys: () => keys, refreshInterval: '2s' } }
    const otherClient = { encryption: { keys: [current] } }
    return virtual({ nodes: 1, client, otherClient }, async ({ cache, other, sleep }) => {
      await cache.set('before', 'DE02')
      keys = [current, old]
      await sleep(3000)
      await cache.set('after', 'DE04')
      expect(await other.get('after')).toBe('DE04')
      await expect(other.get('before')).rejects.toThrow(/old/)
      expect(await cache.get('before')).toBe('DE02')
    })()
  })

  it(
    'a client switches to a new data key after keyRotationInterval',
    virtual(
      { nodes: 1, client: { encryption: { keys: [newKey('master')], keyRotationInterval: '10s' } } },
      async ({ cluster, cache, sleep }) => {
        // Collect the data keys from the network traffic. An encrypted value contains the id of the master key,
        // followed by the 40 bytes of the wrapped data key.
        const dataKeys = new Set<string>()
        cluster.network.onDelivery = (from, _to, body) => {
          const [, rest] = Buffer.from(body).toString('latin1').split('master')
          if (from === 'app' && rest !== undefined) dataKeys.add(rest.slice(0, 40))
        }
        await cache.set('a', 1)
        await sleep(9000)
        await cache.set('b', 2)
        expect(dataKeys.size).toBe(1)
        await sleep(2000)
        await cache.set('c', 3)
        expect(dataKeys.size).toBe(2)
        expect(await cache.mget(['a', 'b', 'c'])).toEqual([1, 2, 3])
      },
    ),
  )
})
