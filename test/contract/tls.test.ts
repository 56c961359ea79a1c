/**
 * Tests the features that TLS adds to the transport: identifying the other end, and errors that explain a failed
 * connection.
 */

import type { Socket } from 'node:net'
import { Duplex } from 'node:stream'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { TLSSocket } from 'node:tls'
import { afterAll, afterEach, beforeAll, describe, expect, it, vi } from 'vitest'
import { GrpcDialer } from '../../src/adapters/grpc/client/dialer.ts'
import { GrpcServer } from '../../src/adapters/grpc/server/server.ts'
import { CertificateFiles } from '../../src/adapters/tls/certificate-files.ts'
import { TlsConnector } from '../../src/adapters/tls/tls-connector.ts'
import { STEPS_PER_TURN, TlsPort, type TlsPortOptions } from '../../src/adapters/tls/tls-port.ts'
import type { CacheError } from '../../src/kernel/errors.ts'
import type { FrameStream, Remote } from '../../src/wire/transport.ts'
import { TestAuthority, validity } from '../harness/certificates.ts'
import { PATIENT } from '../support/runner/patience.ts'

const ADDRESS = '127.0.0.1:7560'

describe('TLS', () => {
  let authority: TestAuthority
  let server: GrpcServer | undefined
  const dialers: GrpcDialer[] = []
  let remotes: Remote[] = []

  beforeAll(async () => {
    authority = await TestAuthority.create()
  })
  afterEach(async () => {
    for (const dialer of dialers.splice(0)) dialer.close()
    await server?.close(0)
    server = undefined
    remotes = []
  })
  afterAll(() => {})

  async function listen(tls?: Partial<TlsPortOptions>): Promise<void> {
    const certificates =
      tls === undefined ? undefined : (tls.certificates ?? (await authority.files(await authority.node())))
    server = await GrpcServer.listen(ADDRESS, {
      accept: (_service, _stream, remote) => {
        remotes.push(remote)
        return { frame(): void {}, drained(): void {}, closed(): void {} }
      },
      streamsMax: { cache: 10, cluster: 10 },
      ...(certificates && { tls: { mode: 'required', clients: 'optional', ...tls, certificates } }),
    })
  }

  /**
   * Opens a stream. Resolves with 'open' once the node has accepted the stream, or with the error that ends the stream.
   */
  async function dial(
    tls: TlsConnector | undefined,
    address = ADDRESS,
  ): Promise<CacheError | 'open' | undefined> {
    const dialer = new GrpcDialer(tls)
    dialers.push(dialer)
    const before = remotes.length
    let stream: FrameStream | undefined
    return new Promise((resolve) => {
      const timer = setInterval(() => {
        if (remotes.length === before) return
        clearInterval(timer)
        resolve('open')
      }, 1)
      stream = dialer.open(
        address,
        { service: 'cache', connectTimeoutMs: PATIENT.connectTimeout },
        {
          frame(): void {},
          drained(): void {},
          closed: (error) => {
            clearInterval(timer)
            resolve(error)
          },
        },
      )
    }).finally(() => stream?.close()) as Promise<CacheError | 'open' | undefined>
  }

  const trusting = async (own?: { cert: string; key: string }): Promise<TlsConnector> =>
    new TlsConnector(await authority.files(own))

  it("disables Nagle's algorithm", async () => {
    await listen({})
    const setNoDelay = vi.spyOn(TLSSocket.prototype, 'setNoDelay')
    const connector = new TlsConnector(await authority.files(await authority.node()))
    const socket = await connector.connect({ host: '127.0.0.1', port: 7560 }, new AbortController().signal)
    expect(setNoDelay.mock.contexts).toContain(socket)
    setNoDelay.mockRestore()
    socket.destroy()
  })

  it("gives the node the details of a client's certificate, even in a resumed session", async () => {
    await listen({})
    const tls = await trusting(await authority.client('alice', ['admin', 'reader']))
    for (let i = 0; i < 3; i++) expect(await dial(tls)).toBe('open')
    for (const { tls: found } of remotes) {
      expect(found?.certificate).toMatchObject({ name: 'alice', units: ['admin', 'reader'], isServer: false })
      expect(found?.certificate?.fingerprint).toMatch(/^[0-9a-f]{64}$/)
      expect(found?.certificate?.covers('127.0.0.1')).toBe(false)
    }
    const node = await trusting(await authority.node())
    await dial(node)
    const certificate = remotes.at(-1)?.tls?.certificate
    expect(certificate).toMatchObject({ name: 'node1', units: [], isServer: true })
    expect(
      ['127.0.0.1', '::1', 'localhost', '127.0.0.2', 'example.org'].map((host) => certificate?.covers(host)),
    ).toEqual([true, true, true, false, false])
  })

  it('spreads many handshakes over several event-loop turns, and skips clients that have disconnected', async () => {
    const certificates = await authority.files(await authority.node())
    const port = new TlsPort({ certificates, mode: 'required', clients: 'optional' }, () => {})
    // Count the handshakes by spying on `certificates.current`, which each handshake reads.
    const { current } = certificates
    const begin = vi.fn(() => current)
    Object.defineProperty(certificates, 'current', { get: begin })
    const gone = new Duplex({ read() {}, write() {} })
    port.take(gone as Socket)
    gone.push(Uint8Array.of(0x16))
    gone.push(null)
    for (let turn = 0; turn < 4; turn++) await nextTurn()
    expect(begin).not.toHaveBeenCalled()
    const sockets = Array.from({ length: 3 * STEPS_PER_TURN }, () => new Duplex({ read() {}, write() {} }))
    for (const socket of sockets) {
      port.take(socket as Socket)
      socket.push(Uint8Array.of(0x16))
    }
    let most = 0
    for (let begun = 0; begun < sockets.length; begun = begin.mock.calls.length) {
      await nextTurn()
      most = Math.max(most, begin.mock.calls.length - begun)
    }
    for (const socket of sockets) socket.destroy()
    expect(most).toBeLessThanOrEqual(STEPS_PER_TURN)
  })

  it('reports no certificate for a client that presents none, even in a resumed session', async () => {
    await listen({})
    const tls = await trusting()
    for (let i = 0; i < 3; i++) expect(await dial(tls)).toBe('open')
    expect(remotes.map((remote) => remote.tls)).toEqual([{}, {}, {}])
  })

  it('does not authenticate a client whose certificate has expired or comes from another authority', async () => {
    await listen({})
    const other = await TestAuthority.create('other')
    for (const own of [await other.client(), await authority.client('old', [], validity(-3, -1))]) {
      expect(await dial(await trusting(own))).toBe('open')
      expect(remotes.at(-1)?.tls?.certificate).toBeUndefined()
      expect(remotes.at(-1)?.tls?.refused).toBeDefined()
    }
  })

  it('says what is wrong with the certificate of a node', async () => {
    const other = await TestAuthority.create('other')
    const cases: [{ cert: string; key: string }, RegExp][] = [
      [await other.node(), /not signed by an authority that this process trusts.*RINGCACHE_CA/],
      [await authority.node(validity(-3, -1)), /expired/],
      [await authority.node(validity(1, 3)), /not valid yet/],
      [
        await authority.node({ hosts: ['example.org', '10.1.2.3'] }),
        /not for 127\.0\.0\.1, but for .*example\.org/,
      ],
      [await authority.client(), /not be used by servers/],
    ]
    for (const [own, message] of cases) {
      await listen({ certificates: await CertificateFiles.open({ ca: authority.ca, ...own }) })
      const error = await dial(await trusting())
      expect(error).toMatchObject({ code: 'UNAUTHENTICATED', failure: undefined })
      expect((error as CacheError).message).toMatch(message)
      await server?.close(0)
    }
    expect(remotes).toEqual([])
  })

  it('reports that a client certificate is required, or why the presented certificate was rejected', async () => {
    await listen({ clients: 'required' })
    const other = await TestAuthority.create('other')
    const cases: [TlsConnector, RegExp][] = [
      [await trusting(), /none was presented.*RINGCACHE_CERT/],
      [await trusting(await other.client()), /not signed by an authority that this node trusts/],
      [await trusting(await authority.client('old', [], validity(-3, -1))), /expired on/],
    ]
    for (const [tls, message] of cases) {
      // Connect twice, so that the second attempt uses a resumed TLS session.
      for (let i = 0; i < 2; i++) {
        const error = (await dial(tls)) as CacheError
        expect(error.code).toBe('UNAUTHENTICATED')
        expect(error.message).toMatch(message)
      }
    }
    expect(remotes).toEqual([])
    expect(await dial(await trusting(await authority.client()))).toBe('open')
  })

  it('explains the mismatch if only the node or only the client uses TLS', async () => {
    await listen({})
    const plain = (await dial(undefined)) as CacheError
    expect(plain.code).toBe('UNAUTHENTICATED')
    expect(plain.message).toMatch(/only encrypted connections: connect with `tls`/)
    await server?.close(0)
    await listen()
    const encrypted = (await dial(await trusting())) as CacheError
    expect(encrypted.code).toBe('CONFIGURATION')
    expect(encrypted.message).toMatch(/does not speak TLS: connect to it without `tls`/)
  })

  it('serves encrypted and plain connections on one port in optional mode', async () => {
    await listen({ mode: 'optional' })
    expect(await dial(undefined)).toBe('open')
    expect(await dial(await trusting())).toBe('open')
    expect(remotes.map(({ tls }) => tls)).toEqual([undefined, {}])
  })

  it('reports a refused connection as UNAVAILABLE, and not as a TLS error', async () => {
    expect(await dial(await trusting())).toMatchObject({ code: 'UNAVAILABLE', failure: 'refused' })
  })
})
