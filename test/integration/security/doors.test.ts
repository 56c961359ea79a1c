/**
 * Tests every entry point of a node with every kind of credentials and every permission. The tests check which callers
 * are admitted, and which error the other callers get. The nodes, certificates, tokens and clients are real.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import {
  type Client,
  credentials as grpcCredentials,
  loadPackageDefinition,
  Metadata,
  type ServiceClientConstructor,
  type ServiceError,
} from '@grpc/grpc-js'
import { loadSync } from '@grpc/proto-loader'
import { protoPath as healthProto } from 'grpc-health-check'
import { SignJWT } from 'jose'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { GrpcDialer } from '../../../src/adapters/grpc/client/dialer.ts'
import { systemRandom } from '../../../src/adapters/system/random.ts'
import { TlsConnector } from '../../../src/adapters/tls/tls-connector.ts'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import { ByteReader } from '../../../src/kernel/bytes.ts'
import { hashOfToken, newToken } from '../../../src/security/tokens.ts'
import { FrameType, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN } from '../../../src/wire/frames.ts'
import { decodeError } from '../../../src/wire/handshake.ts'
import { encodePeerHello } from '../../../src/wire/peers/peer-frames.ts'
import type { Lane } from '../../../src/wire/transport.ts'
import { CertificateFolder, TestAuthority } from '../../harness/certificates.ts'
import { type NodeCluster, startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { PATIENT } from '../../support/runner/patience.ts'

// biome-ignore lint/suspicious/noExplicitAny: replies of a stub made at run time have no static type.
type Reply = any
type Stub = Client & Record<string, (...args: unknown[]) => unknown>

const PORT = 17_720
const SECRET = 'a secret of at least thirty-two bytes'
const PERMISSIONS = ['read', 'write', 'delete', 'admin', 'monitor'] as const
type Permission = (typeof PERMISSIONS)[number]
type Credentials = 'none' | 'wrong' | 'expired' | 'revoked' | 'other role' | 'right'
const REFUSED: Readonly<Record<Exclude<Credentials, 'right'>, string>> = {
  none: 'UNAUTHENTICATED',
  wrong: 'UNAUTHENTICATED',
  expired: 'UNAUTHENTICATED',
  revoked: 'UNAUTHENTICATED',
  'other role': 'PERMISSION_DENIED',
}
const KINDS = [...Object.keys(REFUSED), 'right'] as Credentials[]

function token(
  roles: readonly string[],
  { id = 'valid', key = SECRET, endsInS = 3600 } = {},
): Promise<string> {
  const nowS = Math.floor(Date.now() / 1000)
  return new SignJWT({ roles })
    .setProtectedHeader({ alg: 'HS256' })
    .setSubject('somebody')
    .setJti(id)
    .setIssuedAt(nowS - 7200)
    .setExpirationTime(nowS + endsInS)
    .sign(Buffer.from(key))
}

/**
 * Returns a token of the given kind for a caller that needs `permission`. Each role is named after the permission that
 * it grants.
 */
async function tokenOf(kind: Credentials, permission: Permission): Promise<string | undefined> {
  switch (kind) {
    case 'none':
      return undefined
    case 'wrong':
      return token([permission], { key: 'another secret that has 32 bytes or more' })
    case 'expired':
      return token([permission], { endsInS: -600 })
    case 'revoked':
      return token([permission], { id: 'revoked' })
    case 'other role':
      return token(['nobody'])
    case 'right':
      return token([permission])
  }
}

const PROTOS = { longs: Number, enums: String, defaults: true, oneofs: true }
const cacheProto = loadSync('proto/cache.proto', PROTOS)
const adminProto = loadSync('proto/admin.proto', PROTOS)
const reflectionProto = loadSync(
  'node_modules/@grpc/reflection/build/proto/grpc/reflection/v1/reflection.proto',
  PROTOS,
)

describe('authentication at the entry points of a node', () => {
  const folder = new CertificateFolder()
  let authority: TestAuthority
  let cluster: NodeCluster
  let members: readonly Cache[] = []
  /**
   * The addresses of one standalone node and two embedded members. Only the first member is configured with the
   * cluster's `auth` section.
   */
  let all: readonly string[]

  beforeAll(async () => {
    authority = await TestAuthority.create()
    folder.write({ ca: authority.ca, ...(await authority.node()) })
    const settings = {
      tls: folder.sources,
      auth: { jwt: { secret: SECRET } },
      access: PERMISSIONS.map((permission) => ({
        pattern: '*',
        permissions: [permission],
        roles: [permission],
      })),
    }
    cluster = await startNodeCluster(PORT, 1, settings)
    const [first] = cluster.addresses as [string]
    all = [first, `127.0.0.1:${PORT + 5}`, `127.0.0.1:${PORT + 6}`]
    const [, told = '', untold = ''] = all
    const join = [first]
    members = await Promise.all([
      connect({
        ...PATIENT,
        embedded: { join, address: told, nodeId: 'app1', auth: settings.auth },
        tls: folder.sources,
      }),
      connect({
        ...PATIENT,
        embedded: { join, address: untold, nodeId: 'app2', clients: 'optional' },
        tls: folder.sources,
      }),
    ])
    const admin = stubOf(first, adminProto, 'Admin')
    await call(admin, 'RevokeCredential', { id: 'revoked' }, await token(['admin']))
    admin.close()
  })
  afterAll(async () => {
    await Promise.all(members.map((member) => member.close()))
    await cluster?.close()
    folder.remove()
  })

  const stubOf = (address: string, proto: ReturnType<typeof loadSync>, ...path: string[]): Stub => {
    let at: Reply = loadPackageDefinition(proto)
    for (const name of path.length === 1 ? ['ringcache', 'v1', ...path] : path) at = at[name]
    const ssl = grpcCredentials.createSsl(Buffer.from(authority.ca))
    // grpc-js would send the IP address as the server's name, which Node.js 26 refuses.
    const options = { 'grpc.ssl_target_name_override': 'localhost' }
    return new (at as ServiceClientConstructor)(address, ssl, options) as unknown as Stub
  }

  // These tests run concurrently to save time, because a node delays its refusals.
  describe.concurrent('client streams', () => {
    const OPERATIONS: Partial<Record<Permission, (cache: Cache) => Promise<unknown>>> = {
      read: (cache) => cache.get('key'),
      write: (cache) => cache.set('key', 1),
      delete: (cache) => cache.delete('key'),
      monitor: (cache) => cache.stats(),
    }
    for (const [permission, run] of Object.entries(OPERATIONS)) {
      it.each(KINDS)(
        `an operation succeeds only with the permission ${permission} (credentials: %s)`,
        async (kind) => {
          for (const address of all) {
            const shown = await tokenOf(kind, permission as Permission)
            const open = async (): Promise<void> => {
              await using cache = await connect({
                ...PATIENT,
                nodes: [address],
                tls: { ca: folder.sources.ca },
                ...(shown === undefined ? {} : { auth: { token: shown } }),
              })
              await run(cache)
            }
            if (kind === 'right') await open()
            else await expect(open()).rejects.toMatchObject({ code: REFUSED[kind] })
          }
        },
      )
    }
  })

  describe.concurrent('plain gRPC calls', () => {
    const value = { data: Buffer.from('x'), encoding: 'TEXT' }
    const CALLS: readonly [Permission, ReturnType<typeof loadSync>, string, string, object][] = [
      ['read', cacheProto, 'Cache', 'Get', { key: 'key' }],
      ['write', cacheProto, 'Cache', 'Set', { key: 'key', value }],
      ['delete', cacheProto, 'Cache', 'Delete', { key: 'key' }],
      ['monitor', cacheProto, 'Cache', 'Stats', {}],
      ['monitor', adminProto, 'Admin', 'Status', {}],
      ['monitor', adminProto, 'Admin', 'GetMetrics', {}],
      ['monitor', adminProto, 'Admin', 'ListEvents', {}],
      ['admin', adminProto, 'Admin', 'AlterRegion', { name: 'default', settings: { ttlMs: 0 } }],
    ]
    for (const [permission, proto, service, method, request] of CALLS) {
      it.each(KINDS)(
        `${method} succeeds only with the permission ${permission} (credentials: %s)`,
        async (kind) => {
          for (const address of all) {
            const stub = stubOf(address, proto, service)
            const answer = call(stub, method, request, await tokenOf(kind, permission))
            if (kind === 'right') await answer
            else expect(await codeOf(answer)).toBe(REFUSED[kind])
            stub.close()
          }
        },
      )
    }

    it.each(KINDS)('only authenticated callers may use gRPC reflection (credentials: %s)', async (kind) => {
      for (const address of all) {
        const stub = stubOf(address, reflectionProto, 'grpc', 'reflection', 'v1', 'ServerReflection')
        const shown = await tokenOf(kind, 'read')
        const stream = (stub['ServerReflectionInfo'] as (metadata: Metadata) => Reply)(metadataOf(shown))
        const answer = new Promise((resolve, reject) => stream.on('data', resolve).on('error', reject))
        stream.write({ listServices: '' })
        stream.end()
        // Reflection describes the protocol to any authenticated caller, regardless of role.
        if (kind === 'right' || kind === 'other role') await answer
        else expect(await codeOf(answer as Promise<Reply>)).toBe('UNAUTHENTICATED')
        stub.close()
      }
    })

    it.each(KINDS)(
      'anyone may call the health check, since load balancers have no credentials (credentials: %s)',
      async (kind) => {
        for (const address of all) {
          const stub = stubOf(address, loadSync(healthProto, PROTOS), 'grpc', 'health', 'v1', 'Health')
          expect(await call(stub, 'Check', {}, await tokenOf(kind, 'read'))).toEqual({ status: 'SERVING' })
          stub.close()
        }
      },
    )
  })

  describe('streams between nodes', () => {
    const LANES: readonly Lane[] = ['operations', 'bulk', 'gossip', 'control']
    const POSES = ['no certificate', 'a client', 'another authority', 'a node elsewhere', 'the node'] as const

    it.each(LANES.flatMap((lane) => POSES.map((pose) => [lane, pose] as const)))(
      'a node refuses the %s stream of a peer unless the peer has a valid node certificate (certificate: %s)',
      async (lane, pose) => {
        const own = await {
          'no certificate': () => undefined,
          'a client': () => authority.client('node1', ['admin']),
          'another authority': async () => (await TestAuthority.create('strangers')).node(),
          'a node elsewhere': () => authority.node({ hosts: ['cache.example'] }),
          'the node': () => authority.node(),
        }[pose]()
        for (const address of all) {
          const dialer = new GrpcDialer(new TlsConnector(await authority.files(own)))
          const answer = greet(dialer, address, lane)
          // Treat silence as success, because a node sends no reply when it accepts a gossip stream.
          const outcome = await (pose === 'the node' ? Promise.race([answer, sleep(1000, 'taken')]) : answer)
          dialer.close()
          if (pose === 'the node') expect(outcome).not.toBe('UNAUTHENTICATED')
          else expect(['UNAUTHENTICATED', 'closed']).toContain(outcome)
        }
      },
    )
  })
})

describe('an embedded member without its own TLS or authentication settings', () => {
  const address = `127.0.0.1:${PORT + 15}`
  const tokens = ['reader', 'nobody', 'leaver', 'admin'].map((name) => ({
    name,
    token: newToken(systemRandom),
  }))
  const tokenNamed = (name: string): string | undefined => tokens.find((one) => one.name === name)?.token
  const PRESENTED_TOKENS: readonly [Credentials, string | undefined][] = [
    ['none', undefined],
    ['wrong', newToken(systemRandom)],
    ['wrong', `${tokenNamed('reader')}x`],
    ['revoked', tokenNamed('leaver')],
    ['other role', tokenNamed('nobody')],
    ['right', tokenNamed('reader')],
  ]
  let cluster: NodeCluster
  let member: Cache
  const openWith = (shown: string | undefined): Promise<Cache> =>
    connect({ ...PATIENT, nodes: [address], ...(shown === undefined ? {} : { auth: { token: shown } }) })
  const stub = (proto: ReturnType<typeof loadSync>, service: string): Stub => {
    const at = (loadPackageDefinition(proto) as Reply).ringcache.v1[service] as ServiceClientConstructor
    return new at(address, grpcCredentials.createInsecure()) as unknown as Stub
  }
  const revoke = async (id: string): Promise<void> => {
    const admin = stub(adminProto, 'Admin')
    await call(admin, 'RevokeCredential', { id }, tokenNamed('admin'))
    admin.close()
  }

  beforeAll(async () => {
    cluster = await startNodeCluster(PORT + 10, 2, {
      auth: {
        tokens: tokens.map(({ name, token }) => ({ name, hash: hashOfToken(token), roles: [name] })),
      },
      access: [{ pattern: '*', permissions: ['read'], roles: ['reader', 'leaver'] }],
    })
    member = await connect({ ...PATIENT, embedded: { join: cluster.addresses, address, nodeId: 'app' } })
    // Use the token once before revoking it, so that the member caches the token as valid. The tests then show that the
    // revocation also clears this cached result.
    await using leaver = await openWith(tokenNamed('leaver'))
    expect(await leaver.get('key')).toBeUndefined()
    await revoke('leaver')
  })
  afterAll(async () => {
    await member?.close()
    await cluster?.close()
  })

  it.concurrent.each(PRESENTED_TOKENS)(
    "requires the cluster's credentials from clients (credentials: %s)",
    async (kind, shown) => {
      const open = async (): Promise<unknown> => {
        await using cache = await openWith(shown)
        return await cache.mget(Array.from({ length: 50 }, (_, i) => `key${i}`))
      }
      if (kind === 'right') expect(await open()).toHaveLength(50)
      else await expect(open()).rejects.toMatchObject({ code: REFUSED[kind] })
    },
  )

  it.concurrent.each(PRESENTED_TOKENS)(
    "requires the cluster's credentials for unary calls (credentials: %s)",
    async (kind, shown) => {
      const cache = stub(cacheProto, 'Cache')
      const answer = call(cache, 'Get', { key: 'key' }, shown)
      if (kind === 'right') await answer
      else expect(await codeOf(answer)).toBe(REFUSED[kind])
      cache.close()
    },
  )

  it.concurrent.each(PRESENTED_TOKENS)(
    "requires the cluster's credentials for admin calls (credentials: %s)",
    async (kind, shown) => {
      const admin = stub(adminProto, 'Admin')
      const answer = call(admin, 'Status', {}, shown)
      // Even the valid token is denied, because no access rule grants the permission `monitor`.
      expect(await codeOf(answer)).toBe(kind === 'right' ? 'PERMISSION_DENIED' : REFUSED[kind])
      await call(admin, 'Status', {}, tokenNamed('admin'))
      admin.close()
    },
  )

  it("grants full access to the client that runs in the member's own process", async () => {
    await member.set('mine', 1)
    expect(await member.get('mine')).toBe(1)
  })
})

/** Sends a peer's greeting to a node. Resolves to 'answered', to the error code of a refusal, or to 'closed'. */
function greet(dialer: GrpcDialer, address: string, lane: Lane): Promise<string> {
  return new Promise((resolve) => {
    const stream = dialer.open(
      address,
      { service: 'cluster', lane },
      {
        frame: (body) =>
          resolve(body[0] === FrameType.error ? decodeError(new ByteReader(body, 1)).code : 'answered'),
        drained() {},
        closed: (error) => resolve(error?.code === 'UNAUTHENTICATED' ? error.code : 'closed'),
      },
    )
    stream.send(
      encodePeerHello({
        versionMin: PROTOCOL_VERSION_MIN,
        versionMax: PROTOCOL_VERSION_MAX,
        clusterName: 'ringcache',
        clusterId: '',
        nodeId: 'node9',
        incarnation: '0123456789abcdef',
        diskId: '',
        address: `127.0.0.1:${PORT + 9}`,
        targetNodeId: '',
        targetIncarnation: '',
        streamNumber: 1,
        lane,
      }),
    )
  })
}

function metadataOf(shown: string | undefined): Metadata {
  const metadata = new Metadata()
  if (shown !== undefined) metadata.set('authorization', `Bearer ${shown}`)
  return metadata
}

function call(stub: Stub, method: string, request: object, shown: string | undefined): Promise<Reply> {
  return new Promise((resolve, reject) => {
    const run = stub[method] as (...args: unknown[]) => unknown
    run.call(
      stub,
      request,
      metadataOf(shown),
      { deadline: Date.now() + PATIENT.timeout },
      (error: ServiceError | null, reply: Reply) => (error === null ? resolve(reply) : reject(error)),
    )
  })
}

/** Returns the ringcache error code with which a call fails, or the gRPC status if the error has no such code. */
async function codeOf(answer: Promise<Reply>): Promise<string> {
  const error: ServiceError = await answer.then(
    () => expect.fail('it was answered'),
    (reason) => reason,
  )
  const [named] = error.metadata?.get('ringcache-code') ?? []
  return String(named ?? (error.code === 16 ? 'UNAUTHENTICATED' : error.code))
}
