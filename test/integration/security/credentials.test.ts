/**
 * Tests a cluster that requires credentials, on real sockets, with tokens that are renewed under load, expire or are
 * revoked.
 *
 * These tests do not check that each token is replaced before it expires, because a real machine can stall for longer
 * than a token's lifetime. simulation/security/tokens.test.ts checks that on virtual time.
 */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { SignJWT } from 'jose'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { AdminChannel } from '../../../src/adapters/grpc/admin-channel.ts'
import { adminServiceOf, loadProtos } from '../../../src/adapters/grpc/proto.ts'
import { systemRandom } from '../../../src/adapters/system/random.ts'
import { connect } from '../../../src/client/connect.ts'
import { hashOfToken, newToken } from '../../../src/security/tokens.ts'
import { type NodeCluster, startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { PATIENT, until } from '../../support/runner/patience.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

const FIRST_PORT = 17_660
const TOKEN = newToken(systemRandom)
const SECRET = 'a secret of thirty-two characters'

function signed(seconds: number, name = 'shop'): Promise<string> {
  return new SignJWT({ roles: ['admin'] })
    .setProtectedHeader({ alg: 'HS256' })
    .setSubject(name)
    .setIssuedAt()
    .setExpirationTime(Math.floor(Date.now() / 1000) + seconds)
    .sign(new TextEncoder().encode(SECRET))
}

let cluster: NodeCluster
let address = ''
beforeAll(async () => {
  cluster = await startNodeCluster(FIRST_PORT, 3, {
    auth: {
      tokens: [{ name: 'ops', hash: hashOfToken(TOKEN), roles: ['admin'] }],
      jwt: { secret: SECRET, leeway: '0ms' },
    },
  })
  address = cluster.addresses[0] as string
})
afterAll(() => cluster?.close())

it('tokens are renewed under load without failing a call or interrupting a subscription or a lock', async () => {
  let issued = 0
  // Tell the client that each token expires after a second, so that the client renews often. The nodes accept each
  // token for ten minutes.
  const token = async (): Promise<{ token: string; expiresAt: number }> => ({
    token: await signed(600 + issued++),
    expiresAt: Date.now() + 1000,
  })
  await using client = await connect<number>({ ...PATIENT, nodes: cluster.addresses, auth: { token } })
  const received: number[] = []
  await client.subscribe<number>('ticks', (tick) => void received.push(tick as number))
  let calls = 0
  let ticks = 0
  const isOver = (): boolean => issued >= 4 && calls > 100 && received.length > 50
  const work = async (name: string): Promise<void> => {
    for (let i = 1; !isOver(); i++) {
      expect(await client.increment(name)).toBe(i)
      calls++
      await sleep(1)
    }
  }
  const ticking = (async () => {
    for (; !isOver(); ticks++) {
      await client.publish('ticks', ticks)
      await sleep(100)
    }
  })()
  // `withLock` rejects if the lock is lost, which fails the test.
  const locked = client.withLock('work', () => until(isOver, 50), { ttl: '30s' })
  await Promise.all([...Array.from({ length: 8 }, (_, i) => work(`counter-${i}`)), ticking, locked])
  const hearsMore = async (): Promise<boolean> => {
    await client.publish('ticks', ticks)
    return received.includes(ticks)
  }
  await expect.poll(hearsMore).toBe(true)
})

it('a client that cannot renew its token gets UNAUTHENTICATED after expiry, and recovers with a new token', async () => {
  let isDown = false
  const token = async (): Promise<string> => {
    if (isDown) throw new Error('the issuer is down')
    return signed(5)
  }
  const errors: unknown[] = []
  await using client = await connect<number>({
    ...PATIENT,
    nodes: cluster.addresses,
    auth: { token },
  })
  client.on('tokenError', (error) => errors.push(error))
  isDown = true
  const end = (timeout: number): Promise<unknown> =>
    client.get('k', { timeout }).catch((error: unknown) => error)
  await expect.poll(() => end(3000), { interval: 50 }).toMatchObject({ code: 'UNAUTHENTICATED' })
  await expect.poll(() => errors.length).toBeGreaterThan(0)
  isDown = false
  await expect.poll(() => end(PATIENT.timeout)).toBeUndefined()
})

it('revoking a credential ends its streams on every node, and restoring the credential readmits its clients', async () => {
  const admin = new AdminChannel(address, adminServiceOf(loadProtos()), undefined, () => TOKEN)
  const auth = { token: await signed(600, 'mallory') }
  // Each of these clients opens streams to all nodes.
  const clients = await Promise.all(
    cluster.addresses.map((one) => connect({ nodes: [one], auth, connectTimeout: PATIENT.connectTimeout })),
  )
  try {
    const keys = Array.from({ length: 60 }, (_, i) => `revoked-${i}`)
    const served = async (): Promise<Set<string>> => {
      const all = clients.flatMap((client) => keys.map((key) => client.get(key)))
      return new Set(
        (await Promise.allSettled(all)).map((one) =>
          one.status === 'fulfilled' ? 'served' : (one.reason as { code: string }).code,
        ),
      )
    }
    await expect.poll(served, { interval: 100 }).toEqual(new Set(['served']))
    const revocation = { id: 'mallory', untilMs: Date.now() + 600_000 }
    expect(await admin.call('revokeCredential', revocation, PATIENT.timeout)).toEqual({
      revoked: [revocation],
    })
    await expect.poll(served, { interval: 100 }).toEqual(new Set(['UNAUTHENTICATED']))
    expect(await admin.call('restoreCredential', { id: 'mallory' }, PATIENT.timeout)).toEqual({ revoked: [] })
    await expect.poll(served, { interval: 100 }).toEqual(new Set(['served']))
    for (const id of [TOKEN, auth.token, '', 'x'.repeat(300)])
      await expect(admin.call('revokeCredential', { id, untilMs: 0 }, PATIENT.timeout)).rejects.toMatchObject(
        {
          code: 'INVALID_ARGUMENT',
        },
      )
  } finally {
    await Promise.all(clients.map((client) => client.close()))
    admin.close()
  }
})

it('an embedded member needs no token itself, but requires tokens from other clients', async () => {
  const own = `127.0.0.1:${FIRST_PORT + 9}`
  const auth = { jwt: { secret: SECRET } }
  await using member = await connect<number>({
    ...PATIENT,
    embedded: { join: cluster.addresses, address: own, nodeId: 'app', auth },
  })
  for (let i = 0; i < 100; i++) await member.set(`member-${i}`, i)
  await expect(connect({ ...PATIENT, nodes: [own] })).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
  await using client = await connect<number>({ ...PATIENT, nodes: [own], auth: { token: await signed(600) } })
  for (let i = 0; i < 100; i++) expect(await client.get(`member-${i}`)).toBe(i)
})

it('a client reads its token file again when the file changes', async () => {
  const folder = folderForTest()
  const path = join(folder, 'token')
  try {
    writeFileSync(path, `${await signed(5)}\n`)
    process.env['RINGCACHE_TOKEN_FILE'] = path
    // Keep writing fresh short-lived tokens to the file until the client has connected.
    let isConnecting = true
    const issuing = (async () => {
      for (; isConnecting; await sleep(500)) writeFileSync(path, `${await signed(5)}\n`)
    })()
    await using client = await connect<number>({ ...PATIENT, nodes: cluster.addresses }).finally(() => {
      isConnecting = false
    })
    delete process.env['RINGCACHE_TOKEN_FILE']
    await issuing
    writeFileSync(path, await signed(600))
    // Wait until the short-lived tokens have expired and the nodes have noticed.
    await sleep(6000)
    await expect.poll(() => client.has('file').catch(String)).toBe(false)
  } finally {
    delete process.env['RINGCACHE_TOKEN_FILE']
  }
})
