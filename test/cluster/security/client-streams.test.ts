/** Tests which credentials let a client open a stream to a node, and how long the stream may stay open. */

import { afterEach, describe, expect, it } from 'vitest'
import { silentLog } from '../../../src/kernel/log.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import type { AuditEntry } from '../../../src/security/audit.ts'
import { ConfiguredAuthenticator } from '../../../src/security/configured-authenticator.ts'
import type { Identity } from '../../../src/security/identity.ts'
import { hashOfToken, newToken } from '../../../src/security/tokens.ts'
import { encodeTopology } from '../../../src/topology/codec.ts'
import type { Revocation } from '../../../src/topology/security-record.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import { FRAME_HEADROOM, FrameType } from '../../../src/wire/frames.ts'
import { encodeToken } from '../../../src/wire/handshake.ts'
import type { RemoteTls } from '../../../src/wire/transport.ts'
import { LoneNode } from '../../support/clusters/lone-node.ts'
import { DirectStream } from '../../support/protocol/direct-stream.ts'
import { helloBody } from '../../support/protocol/valid-requests.ts'

const TOKEN = newToken(new SeededRandom(7))
const OTHER = newToken(new SeededRandom(8))
const SHOP = { name: 'shop', roles: ['reader'] }

/**
 * A fake verifier of signed tokens, which answers after 10 ms. A token has the form `name.until.`, where `until` is the
 * expiry time in milliseconds.
 */
const verifier = {
  verify: (token: string): Promise<Identity> =>
    new Promise((resolve) => {
      const [name = '', until = ''] = token.split('.')
      node.time.after(10, () =>
        resolve({ name, roles: [], proof: 'token', expiresAtMs: Number(until), credential: `id-${name}` }),
      )
    }),
}

let node: LoneNode
let audited: AuditEntry[] = []
let sessions = 0

async function serving(mode: 'required' | 'optional' = 'required'): Promise<void> {
  audited = []
  const tokens = [{ ...SHOP, hash: hashOfToken(TOKEN) }]
  node = await LoneNode.serving({}, silentLog, {
    authenticator: new ConfiguredAuthenticator({ mode, tokens, verifier }),
    audit: { record: (entry) => audited.push(entry) },
  })
}

function stream(token: string, tls?: RemoteTls, host = '10.0.0.9'): DirectStream {
  const one = new DirectStream()
  const remote = { address: `${host}:5000`, ...(tls === undefined ? {} : { tls }) }
  one.handler = node.core.accept('cache', one, remote)
  one.handler.frame(helloBody((++sessions).toString(16).padStart(16, 'e'), 'operations', 1, token))
  return one
}

function isWelcome(one: DirectStream): boolean {
  return one.take().some((body) => body[0] === FrameType.welcome)
}

function renew(one: DirectStream, token: string): void {
  one.handler?.frame(encodeToken(token).slice(FRAME_HEADROOM))
}

async function revoke(...revoked: readonly Revocation[]): Promise<void> {
  const { topology } = node
  const epoch = (topology.epoch + 1) as Topology['epoch']
  await node.learn(
    encodeTopology({ ...topology, epoch, featureLevel: 6, security: { rules: [], revoked } }, 'node'),
  )
}

const inMs = (ms: number): string => String(node.time.wallMs() + ms)

afterEach(() => node.core.close())

describe('a stream', () => {
  it('opens only with a token whose hash is in the configuration', async () => {
    await serving()
    expect(isWelcome(stream(TOKEN))).toBe(true)
    for (const wrong of ['', OTHER, TOKEN.slice(0, -1), `${TOKEN}0`, hashOfToken(TOKEN), 'rcn_e30.AAAA']) {
      const refused = stream(wrong)
      await node.time.advance(1000)
      expect([wrong, refused.error?.code, refused.closed]).toEqual([wrong, 'UNAUTHENTICATED', true])
      expect(isWelcome(refused)).toBe(false)
    }
    expect(audited.length).toBe(6)
    expect(JSON.stringify(audited)).not.toContain(OTHER)
  })

  it('opens without credentials if authentication is optional, but not with wrong credentials', async () => {
    await serving('optional')
    expect(isWelcome(stream(''))).toBe(true)
    expect(stream(OTHER).error?.code).toBe('UNAUTHENTICATED')
  })

  it('opens with a certificate, and ends when the certificate is revoked', async () => {
    await serving()
    const certificate = {
      name: 'billing',
      units: ['writer'],
      fingerprint: 'ab12',
      expiresAtMs: node.time.wallMs() + 60_000,
      isServer: false,
      covers: () => false,
    }
    const one = stream('', { certificate })
    expect(isWelcome(one)).toBe(true)
    await revoke({ id: 'ab12', untilMs: 0 })
    await node.time.advance(1000)
    expect(one.error?.message).toContain('revoked')
    expect(stream('', { certificate }).error?.code).toBe('UNAUTHENTICATED')
    expect(isWelcome(stream(TOKEN, { certificate }))).toBe(true)
  })

  it('waits for an asynchronous token check, and buffers a limited amount of input meanwhile', async () => {
    await serving()
    const one = stream(`alice.${inMs(60_000)}.`)
    one.handler?.frame(Uint8Array.of(FrameType.cancel))
    expect(one.take()).toEqual([])
    await node.time.advance(11)
    expect(isWelcome(one)).toBe(true)
    const flood = stream(`alice.${inMs(60_000)}.`)
    flood.handler?.frame(new Uint8Array(70_000))
    expect(flood.error?.code).toBe('PROTOCOL_ERROR')
  })

  it('ends when its credentials expire, unless they are renewed in time', async () => {
    await serving()
    const [left, renewed] = [stream(`alice.${inMs(5000)}.`), stream(`alice.${inMs(5000)}.`)]
    await node.time.advance(3000)
    renew(renewed, `alice.${inMs(60_000)}.`)
    await node.time.advance(3000)
    expect(left.error?.message).toMatch(/expired at .*connect with new ones/)
    expect([renewed.error, renewed.closed]).toEqual([undefined, false])
  })

  it('ignores a credential renewal with an invalid token, but ends if the new token belongs to another caller', async () => {
    await serving()
    const one = stream(TOKEN)
    renew(one, OTHER)
    await node.time.advance(1000)
    expect([one.closed, audited.length]).toEqual([false, 1])
    renew(one, `alice.${inMs(60_000)}.`)
    await node.time.advance(1000)
    expect(one.error?.message).toContain('connect again')
  })
})

describe('a revocation', () => {
  it.each([['alice'], ['id-alice']])(
    'ends an open stream within a second (revoked name or token id: %s)',
    async (id) => {
      await serving()
      const [revoked, other] = [stream(`alice.${inMs(60_000)}.`), stream(`bob.${inMs(60_000)}.`)]
      await node.time.advance(20)
      await revoke({ id, untilMs: 0 })
      await node.time.advance(1000)
      expect(revoked.error?.message).toContain('revoked')
      expect(other.closed).toBe(false)
    },
  )

  it('applies only until its expiry time', async () => {
    await serving()
    await revoke({ id: 'shop', untilMs: node.time.wallMs() + 5000 })
    expect(stream(TOKEN).error?.code).toBe('UNAUTHENTICATED')
    await node.time.advance(5001)
    expect(isWelcome(stream(TOKEN))).toBe(true)
  })
})

it('a node answers repeated wrong tokens from one address ever more slowly, but accepts a valid token at once', async () => {
  await serving()
  const delays: number[] = []
  for (let i = 0; i < 8; i++) {
    const startMs = node.time.monotonicMs()
    const one = stream(OTHER)
    while (one.error === undefined) await node.time.advance(1)
    delays.push(node.time.monotonicMs() - startMs)
  }
  expect(delays).toEqual([0, 25, 50, 100, 200, 400, 500, 500])
  expect(isWelcome(stream(TOKEN))).toBe(true)
  expect(stream(OTHER, undefined, '10.0.0.10').error?.code).toBe('UNAUTHENTICATED')
})

it('a token that a node issues on behalf of a caller cannot be altered, and is valid for two minutes', async () => {
  await serving()
  const token = node.core.callers.tokensOf({ ...SHOP, proof: 'certificate' })().token
  expect(isWelcome(stream(token))).toBe(true)
  const [head = '', signature] = token.slice(4).split('.')
  const forged = Buffer.from(head, 'base64url').toString().replace('reader', 'admin')
  const changed = `rcn_${Buffer.from(forged).toString('base64url')}.${signature}`
  expect(stream(changed).error?.code).toBe('UNAUTHENTICATED')
  await node.time.advance(151_000)
  expect(stream(token).error?.code).toBe('UNAUTHENTICATED')
})
