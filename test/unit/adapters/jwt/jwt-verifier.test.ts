/** Tests which signed tokens a node accepts, and how the node loads the keys that verify them. */

import { createHmac, generateKeyPairSync, type KeyObject } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { createServer, type RequestListener, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { type JWTPayload, SignJWT } from 'jose'
import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { JwtVerifier } from '../../../../src/adapters/jwt/jwt-verifier.ts'
import { CacheError } from '../../../../src/kernel/errors.ts'
import { silentLog } from '../../../../src/kernel/log.ts'
import type { SignedTokenOptions, TokenKeys } from '../../../../src/security/signed-tokens.ts'
import { folderForSuite } from '../../../support/runner/temporary-folder.ts'
import { sized } from '../../../support/runner/test-size.ts'

const NOW_MS = 1_704_067_200_000
const NOW_S = NOW_MS / 1000
const SECRET = 'a secret of thirty-two characters'
const rsa = generateKeyPairSync('rsa', { modulusLength: 2048 })
const otherRsa = generateKeyPairSync('rsa', { modulusLength: 2048 })
const ed25519 = generateKeyPairSync('ed25519')
const p256 = generateKeyPairSync('ec', { namedCurve: 'prime256v1' })

const folder = folderForSuite()

/** The clock of the node. */
const clock = { ms: 0, monotonicMs: () => clock.ms, wallMs: () => NOW_MS + clock.ms }
const servers: Server[] = []
afterEach(() => {
  clock.ms = 0
  for (const server of servers.splice(0)) {
    server.closeAllConnections()
    server.close()
  }
})

function file(name: string, text: string): string {
  const path = join(folder, name)
  writeFileSync(path, text)
  return path
}

const pem = (key: KeyObject): string => key.export({ type: 'spki', format: 'pem' }).toString()
const jwk = (key: KeyObject, kid?: string): object => ({ ...key.export({ format: 'jwk' }), kid })
const keySet = (...keys: readonly object[]): string => JSON.stringify({ keys })

function open(keys: TokenKeys, more: Partial<SignedTokenOptions> = {}): Promise<JwtVerifier> {
  const options = { keys, leewayMs: 30_000, roles: ['roles'], name: ['sub'], ...more }
  return JwtVerifier.open(options, { clock, log: silentLog })
}

const CLAIMS: JWTPayload = { sub: 'shop', roles: ['reader'], exp: NOW_S + 300, jti: 'id-1' }

function sign(
  key: KeyObject | Uint8Array,
  alg: string,
  claims: JWTPayload = {},
  kid?: string,
): Promise<string> {
  const header = kid === undefined ? { alg } : { alg, kid }
  return new SignJWT({ ...CLAIMS, ...claims }).setProtectedHeader(header).sign(key)
}

const shared = (text: string = SECRET): Uint8Array => new TextEncoder().encode(text)

async function refusal(verifier: JwtVerifier, token: string): Promise<string> {
  const error = await verifier.verify(token).then(
    () => new CacheError('INTERNAL', 'accepted'),
    (reason: unknown) => reason,
  )
  if (!(error instanceof CacheError)) throw error
  const [, , signature = ''] = token.split('.')
  if (signature.length > 20) expect(error.message).not.toContain(signature)
  return `${error.code}: ${error.message}`
}

async function serve(answer: RequestListener): Promise<string> {
  const server = createServer(answer)
  servers.push(server)
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}/keys`
}

describe('a token', () => {
  it("provides the caller's name, roles and expiry time", async () => {
    const verifier = await open({ type: 'secret', secret: SECRET })
    expect(await verifier.verify(await sign(shared(), 'HS256'))).toEqual({
      name: 'shop',
      roles: ['reader'],
      proof: 'token',
      expiresAtMs: NOW_MS + 330_000,
      credential: 'id-1',
    })
    const nested = await open(
      { type: 'secretFile', path: file('secret', `${SECRET}\n`) },
      { roles: ['realm', 'roles'], name: ['client'] },
    )
    const claims = { client: 'web', realm: { roles: 'one two' } }
    const found = await nested.verify(await sign(shared(), 'HS256', claims))
    expect([found.name, found.roles]).toEqual(['web', ['one', 'two']])
  })

  it.each([
    ['RS256', rsa],
    ['ES256', p256],
    ['EdDSA', ed25519],
  ])('may be signed with %s', async (alg, { publicKey, privateKey }) => {
    const verifier = await open({ type: 'publicKey', path: file(`${alg}.pem`, pem(publicKey)) })
    expect((await verifier.verify(await sign(privateKey, alg))).name).toBe('shop')
  })

  it('is refused with a reason if its key, issuer, audience or algorithm is wrong', async () => {
    const path = file('rsa.pem', pem(rsa.publicKey))
    const verifier = await open({ type: 'publicKey', path }, { issuer: 'https://me', audience: 'ringcache' })
    const right = { iss: 'https://me', aud: ['other', 'ringcache'] }
    expect((await verifier.verify(await sign(rsa.privateKey, 'RS256', right))).name).toBe('shop')
    const wrong: [string, Promise<string>][] = [
      ['not signed with a key', sign(otherRsa.privateKey, 'RS256', right)],
      ['claim iss', sign(rsa.privateKey, 'RS256', { ...right, iss: 'https://you' })],
      ['claim aud', sign(rsa.privateKey, 'RS256', { ...right, aud: 'other' })],
      ['no claim aud', sign(rsa.privateKey, 'RS256', { iss: right.iss })],
      ['not signed with a key', sign(p256.privateKey, 'ES256', right)],
      ['signed with "HS256"', sign(shared(), 'HS256', right)],
      ['sub is not a string', sign(rsa.privateKey, 'RS256', { ...right, sub: '' })],
    ]
    for (const [said, token] of wrong) {
      const text = await refusal(verifier, await token)
      expect(text).toMatch(/^UNAUTHENTICATED: /)
      expect(text).toContain(said)
    }
  })

  it('is refused if it is unsigned, or if it uses the public key as an HMAC secret', async () => {
    const text = pem(rsa.publicKey)
    const [head, none] = [{ alg: 'HS256' }, { alg: 'none' }].map((one) =>
      Buffer.from(JSON.stringify(one)).toString('base64url'),
    )
    const payload = Buffer.from(JSON.stringify(CLAIMS)).toString('base64url')
    const forged = createHmac('sha256', text).update(`${head}.${payload}`).digest('base64url')
    const sets: TokenKeys[] = [
      { type: 'publicKey', path: file('rsa.pem', text) },
      { type: 'jwksFile', path: file('set.json', keySet(jwk(rsa.publicKey))) },
    ]
    for (const keys of sets) {
      const verifier = await open(keys)
      expect(await refusal(verifier, `${head}.${payload}.${forged}`)).toContain(
        'not signed with a key|signed with'.split('|')[keys.type === 'jwksFile' ? 0 : 1],
      )
      expect(await refusal(verifier, `${none}.${payload}.`)).toContain('signed with "none"')
    }
  })

  it('is valid from `nbf` to `exp`, with 30 s of leeway for clock skew', async () => {
    const verifier = await open({ type: 'secret', secret: SECRET })
    const token = await sign(shared(), 'HS256', { nbf: NOW_S, exp: NOW_S + 60 })
    const at = async (ms: number): Promise<string> => {
      clock.ms = ms
      return (await refusal(verifier, token)).replace(/.*(accepted$|expired at|claim nbf).*/, '$1')
    }
    expect(await at(-31_000)).toBe('claim nbf')
    expect(await at(-29_000)).toBe('accepted')
    expect(await at(89_000)).toBe('accepted')
    expect(await at(91_000)).toBe('expired at')
    const endless = await sign(shared(), 'HS256', { exp: undefined } as never)
    expect(await refusal(verifier, endless)).toContain('no claim exp')
  })

  it('is refused as UNAUTHENTICATED if it is malformed in any way', async () => {
    const verifier = await open({ type: 'jwksFile', path: file('any.json', keySet(jwk(rsa.publicKey, 'a'))) })
    const part = fc.oneof(
      fc.string(),
      fc.json().map((text) => Buffer.from(text).toString('base64url')),
      fc
        .record({
          alg: fc.constantFrom('RS256', 'HS256', 'none', 'EdDSA', 7),
          kid: fc.anything(),
          crit: fc.anything(),
        })
        .map((one) => Buffer.from(JSON.stringify(one)).toString('base64url')),
    )
    await fc.assert(
      fc.property(fc.array(part, { maxLength: 5 }), async (parts) => {
        expect(await refusal(verifier, parts.join('.'))).toMatch(/^UNAUTHENTICATED/)
      }),
      { numRuns: sized(100, 500) },
    )
  })
})

describe('JSON Web Key Sets', () => {
  it('the verifier replaces its keys with a reloaded set when a token names an unknown key', async () => {
    let keys = keySet(jwk(rsa.publicKey, 'one'))
    let reads = 0
    const url = await serve((_, response) => {
      reads++
      response.end(keys)
    })
    const verifier = await open({ type: 'jwksUrl', url })
    const [first, second] = await Promise.all([
      sign(rsa.privateKey, 'RS256', {}, 'one'),
      sign(otherRsa.privateKey, 'RS256', {}, 'two'),
    ])
    await verifier.verify(first)
    keys = keySet(jwk(otherRsa.publicKey, 'two'))
    clock.ms = 11_000
    await Promise.all([verifier.verify(second), verifier.verify(second)])
    expect(reads).toBe(2)
    expect(await refusal(verifier, first)).toContain('not signed with a key')
    // Tokens with invented key ids cause at most one request to the key server in 10 s.
    for (let i = 0; i < 20; i++) await refusal(verifier, await sign(rsa.privateKey, 'RS256', {}, `no-${i}`))
    expect(reads).toBe(2)
  })

  it.each<[string, RequestListener]>([
    ['is down', (request) => request.socket.destroy()],
    ['hangs', () => {}],
    ['returns HTML instead of a key set', (_, response) => response.end('<html>')],
    ['returns status 500', (_, response) => response.writeHead(500).end(keySet(jwk(otherRsa.publicKey)))],
    ['has no keys', (_, response) => response.end('{"keys":[]}')],
    [
      'never finishes its response',
      (_, response) => {
        response.on('error', () => {})
        const more = (): boolean =>
          response.destroyed || response.write(' '.repeat(65_536), () => setImmediate(more))
        more()
      },
    ],
  ])('the verifier keeps using its loaded keys while the key server %s', async (_, fault) => {
    let answer: RequestListener = (_request, response) => response.end(keySet(jwk(rsa.publicKey, 'one')))
    const url = await serve((request, response) => answer(request, response))
    const verifier = await open({ type: 'jwksUrl', url })
    answer = fault
    // Shortens the verifier's timeout for the key server, to speed up the test.
    const timeout = AbortSignal.timeout.bind(AbortSignal)
    const spy = vi.spyOn(AbortSignal, 'timeout').mockImplementation((ms) => timeout(sized(ms / 10, ms)))
    onTestFinished(() => spy.mockRestore())
    clock.ms = 3_600_000
    const claims = { exp: NOW_S + 7200 }
    const token = await sign(rsa.privateKey, 'RS256', claims, 'one')
    expect((await verifier.verify(token)).name).toBe('shop')
    expect(await refusal(verifier, await sign(otherRsa.privateKey, 'RS256', claims, 'two'))).toContain(
      'UNAUTH',
    )
    expect((await verifier.verify(token)).name).toBe('shop')
  })

  it('verification fails with UNAVAILABLE until the key server comes up', async () => {
    let isUp = false
    const url = await serve((request, response) =>
      isUp ? response.end(keySet(jwk(rsa.publicKey))) : request.socket.destroy(),
    )
    const verifier = await open({ type: 'jwksUrl', url })
    const token = await sign(rsa.privateKey, 'RS256')
    expect(await refusal(verifier, token)).toMatch(/^UNAVAILABLE/)
    isUp = true
    clock.ms = 10_001
    expect((await verifier.verify(token)).name).toBe('shop')
  })

  it('the verifier increases its timeout until it can load the keys from a server that takes 5 s', async () => {
    const url = await serve((_, response) => response.end(keySet(jwk(rsa.publicKey))))
    const spy = vi
      .spyOn(AbortSignal, 'timeout')
      .mockImplementation((ms) =>
        ms < 5000
          ? AbortSignal.abort(new DOMException('late', 'TimeoutError'))
          : new AbortController().signal,
      )
    onTestFinished(() => spy.mockRestore())
    const verifier = await open({ type: 'jwksUrl', url })
    const token = await sign(rsa.privateKey, 'RS256')
    clock.ms = 10_001
    expect(await refusal(verifier, token)).toMatch(/^UNAVAILABLE/)
    clock.ms = 20_002
    expect((await verifier.verify(token)).name).toBe('shop')
  })

  it('the verifier accepts shared secrets from a file, but not from a URL', async () => {
    const keys = keySet(
      { kty: 'oct', k: Buffer.from(SECRET).toString('base64url'), kid: 's' },
      jwk(rsa.publicKey),
    )
    const token = await sign(shared(), 'HS256', {}, 's')
    const inFile = await open({ type: 'jwksFile', path: file('shared.json', keys) })
    expect((await inFile.verify(token)).name).toBe('shop')
    const url = await serve((_, response) => response.end(keys))
    expect(await refusal(await open({ type: 'jwksUrl', url }), token)).toContain('signed with "HS256"')
  })
})

it.each<[string, TokenKeys]>([
  ["can't be read", { type: 'publicKey', path: join(folder, 'missing') }],
  [
    'is a private key',
    {
      type: 'publicKey',
      path: file('private', rsa.privateKey.export({ type: 'pkcs8', format: 'pem' }).toString()),
    },
  ],
  ['is not a public key', { type: 'publicKey', path: file('text', 'hello') }],
  ['needs 32 at least', { type: 'secretFile', path: file('short', 'short\n') }],
  ['is not a JSON Web Key Set', { type: 'jwksFile', path: file('empty.json', '{}') }],
])('a bad key file is reported at startup with a message that contains "%s"', async (said, keys) => {
  await expect(open(keys)).rejects.toMatchObject({
    code: 'CONFIGURATION',
    message: expect.stringContaining(said),
  })
})

describe('a withdrawn signing key', () => {
  const claims = { exp: NOW_S + 7200 }

  it('becomes invalid 10 minutes after its removal from the key server, even for connected callers', async () => {
    let keys = keySet(jwk(rsa.publicKey, 'one'))
    const verifier = await open({ type: 'jwksUrl', url: await serve((_, response) => response.end(keys)) })
    const token = await sign(rsa.privateKey, 'RS256', claims, 'one')
    const identity = await verifier.verify(token)
    keys = keySet(jwk(otherRsa.publicKey, 'two'))
    clock.ms = 599_000
    expect(verifier.isWithdrawn(identity)).toBe(false)
    clock.ms = 600_000
    expect(await refusal(verifier, token)).toContain('not signed with a key')
    expect(verifier.isWithdrawn(identity)).toBe(true)
  })

  it.each([
    ['publicKey', pem(p256.publicKey) + pem(rsa.publicKey), pem(p256.publicKey), rsa.privateKey, 'PS256'],
    ['secretFile', `\ufeff${SECRET}\r\n`, `another ${SECRET}`, shared(), 'HS512'],
    [
      'jwksFile',
      keySet(...Array(200).fill(jwk(p256.publicKey)), jwk(rsa.publicKey)),
      keySet(jwk(p256.publicKey)),
      rsa.privateKey,
      'RS512',
    ],
  ] as const)(
    'becomes invalid 10 seconds after its removal from the key file (%s)',
    async (type, before, after, key, alg) => {
      const verifier = await open({ type, path: file(type, before) })
      const token = await sign(key, alg, claims)
      expect((await verifier.verify(token)).name).toBe('shop')
      file(type, after)
      clock.ms = 10_000
      expect(await refusal(verifier, token)).toContain('not signed with a key')
    },
  )
})

it.each<[string, string, JWTPayload]>([
  ['Auth0', 'https://example.com/roles', { 'https://example.com/roles': ['web'] }],
  ['Kubernetes', 'kubernetes.io.namespace', { 'kubernetes.io': { namespace: 'web' } }],
  [
    'Cognito',
    'cognito:groups',
    { aud: undefined as never, client_id: 'cache', token_use: 'access', 'cognito:groups': ['web'] },
  ],
  ['Entra', 'groups', { groups: [...Array.from({ length: 199 }, (_, i) => `group ${i}`), 'web'] }],
])('the verifier reads the roles from %s tokens, and checks their audience', async (_, roles, claims) => {
  const keys = { type: 'jwksFile', path: file('provider.json', keySet(jwk(rsa.publicKey, 'a'))) } as const
  const token = await sign(rsa.privateKey, 'RS256', { aud: 'cache', ...claims }, 'a')
  const verifier = (audience: string) => open(keys, { audience, roles: roles.split('.') })
  expect((await (await verifier('cache')).verify(token)).roles).toContain('web')
  expect(await refusal(await verifier('other'), token)).toContain('claim aud')
})
