import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net'
import { connect as connectTls, type TLSSocket } from 'node:tls'
import { afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import { CertificateFiles } from '../../../src/adapters/tls/certificate-files.ts'
import { FailedConnections } from '../../../src/adapters/tls/failed-connections.ts'
import { TlsConnector } from '../../../src/adapters/tls/tls-connector.ts'
import { TlsPort } from '../../../src/adapters/tls/tls-port.ts'
import { silentLog } from '../../../src/kernel/log.ts'
import type { AuditEntry } from '../../../src/security/audit.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { CertificateFolder, TestAuthority } from '../../harness/certificates.ts'

const HOST = '127.0.0.1'

describe('a port with TLS', () => {
  let authority: TestAuthority
  let folder: CertificateFolder
  let server: Server
  let certificates: CertificateFiles
  let failures: string[]
  let ready: Socket[]
  let timeoutMs: number

  beforeAll(async () => {
    authority = await TestAuthority.create()
  })
  beforeEach(async () => {
    folder = new CertificateFolder()
    folder.write({ ca: authority.ca, ...(await authority.node()) })
    certificates = await CertificateFiles.open(folder.sources)
    failures = []
    ready = []
    timeoutMs = 60_000
  })
  afterEach(async () => {
    for (const socket of ready) socket.destroy()
    await once(server.close(), 'close')
    folder.remove()
  })

  async function listen(): Promise<void> {
    const port = new TlsPort(
      {
        certificates,
        mode: 'required',
        clients: 'optional',
        timeoutMs,
        failed: (_, reason) => failures.push(reason),
      },
      (socket) => {
        ready.push(socket)
        socket.resume().write('ready')
      },
    )
    server = createServer({ noDelay: true }, (socket) => port.take(socket.on('error', () => {}))).listen(
      0,
      HOST,
    )
    await once(server, 'listening')
  }

  const address = (): { host: string; port: number } => ({
    host: HOST,
    port: (server.address() as AddressInfo).port,
  })
  /** @returns whether the session of an earlier connection was resumed */
  async function dial(tls: TlsConnector): Promise<boolean> {
    const socket = (await tls.connect(address(), new AbortController().signal)) as TLSSocket
    const isReused = socket.isSessionReused()
    // Reads until the socket closes, because the TLS session tickets may arrive after the server's data.
    await once(socket.resume().end(), 'close')
    return isReused
  }

  it('closes connections that send nothing, never finish the handshake, or send garbage', async () => {
    timeoutMs = 50
    await listen()
    const silent = connect(address())
    const stuck = connect(address(), () => stuck.write(Buffer.from([0x16, 3, 1])))
    const wrong = connect(address(), () => wrong.write(Buffer.from([0x16, 9, 9, 0, 1, 1, 1, 1, 1, 1])))
    await Promise.all(
      [silent, stuck, wrong].map((socket) => once(socket.on('error', () => {}).resume(), 'close')),
    )
    expect(ready).toEqual([])
    expect(failures).toHaveLength(3)
    expect(failures).toEqual(
      expect.arrayContaining(['it sent nothing', expect.stringMatching(/handshake timeout/i)]),
    )
  })

  it('does not count a probe for an open port as a failed connection', async () => {
    await listen()
    const probe = connect(address(), () => probe.end())
    await once(probe.resume(), 'close')
    await dial(new TlsConnector(await authority.files()))
    expect(failures).toEqual([])
  })

  it('resumes TLS sessions until either side changes its certificates', async () => {
    await listen()
    const clientFolder = new CertificateFolder()
    clientFolder.write({ ca: authority.ca, ...(await authority.client()) })
    const files = await CertificateFiles.open(clientFolder.sources)
    const tls = new TlsConnector(files)
    expect([await dial(tls), await dial(tls), await dial(tls)]).toEqual([false, true, true])
    folder.write(await authority.node())
    expect(await certificates.refresh()).toBe(true)
    expect([await dial(tls), await dial(tls)]).toEqual([false, true])
    clientFolder.write(await authority.client('bob'))
    expect(await files.refresh()).toBe(true)
    expect([await dial(tls), await dial(tls)]).toEqual([false, true])
    clientFolder.remove()
  })

  it('refuses TLS versions before 1.2', async () => {
    await listen()
    const old = connectTls({
      ...address(),
      ca: authority.ca,
      maxVersion: 'TLSv1.1',
      minVersion: 'TLSv1.1',
      ciphers: 'DEFAULT@SECLEVEL=0',
    })
    const [error] = await once(old, 'error')
    expect(String(error)).toMatch(/protocol/i)
    expect(ready).toEqual([])
  })
})

describe('failed connections', () => {
  it('are all counted, but each host gets at most one audit log entry every ten seconds', async () => {
    const time = new VirtualTime()
    const entries: AuditEntry[] = []
    let counted = 0
    const failed = new FailedConnections({
      clock: time,
      log: silentLog,
      audit: { record: (entry) => entries.push(entry) },
      observer: { raise() {}, settle() {}, count: () => counted++ },
    })
    for (let i = 0; i < 1000; i++) failed.add(`10.0.0.1:${i}`, 'no TLS')
    failed.add('10.0.0.2:5', 'no TLS')
    failed.report()
    expect(entries.map(({ address, details }) => [address, details?.['failures']])).toEqual([
      ['10.0.0.1:0', 1],
      ['10.0.0.2:5', 1],
    ])
    await time.advance(10_000)
    failed.report()
    expect(entries.slice(2)).toMatchObject([{ address: '10.0.0.1:999', details: { failures: 999 } }])
    expect(counted).toBe(1001)
    for (let i = 0; i < 1000; i++) failed.add(`10.1.${i >> 8}.${i & 255}:1`, 'no TLS')
    expect(entries.length).toBeLessThan(110)
  })
})
