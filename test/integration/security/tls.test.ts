/**
 * Tests a cluster with TLS: which data an eavesdropper can see, and the replacement of certificates while the cluster
 * serves.
 */

import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect as connectTls } from 'node:tls'
import { beforeEach, describe, expect, it } from 'vitest'
import { CertificateStore } from '../../../src/cli/commands/cert/certificate-store.ts'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import type { TlsOptions } from '../../../src/client/options/tls-options.ts'
import { certificatesOf, type TlsConfig } from '../../../src/config/tls.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { hashOfToken, newToken } from '../../../src/security/tokens.ts'
import { LOCAL_HOSTS, TestAuthority } from '../../harness/certificates.ts'
import { startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { PATIENT, until } from '../../support/runner/patience.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'
import { isFull } from '../../support/runner/test-size.ts'
import { WireTap } from '../../support/tls/wire-tap.ts'

const FIRST_PORT = 7630
const PORTS = [0, 1, 2].map((n) => FIRST_PORT + n)
const NODES = ['node1', 'node2', 'node3']
const SECRET_KEY = 'user:ada:session'
const SECRET_VALUE = 'a value that nobody else may see'

describe('a cluster with TLS', () => {
  let folder: string
  let tls: TlsConfig
  let store: CertificateStore

  beforeEach(async () => {
    folder = folderForTest()
    tls = {
      mode: 'required',
      clients: 'required',
      ca: join(folder, 'ca.crt'),
      cert: join(folder, '{node}.crt'),
      key: join(folder, '{node}.key'),
    }
    store = new CertificateStore(tls, true)
    await store.createAuthority('test')
    await issueAll()
  })

  async function issueAll(): Promise<void> {
    for (const name of NODES) await store.issue({ name, hosts: LOCAL_HOSTS }, 30)
    await store.issue({ name: 'application', units: ['admin'] }, 30)
  }

  const client = (): Promise<Cache> =>
    connect({
      ...PATIENT,
      nodes: PORTS.map((port) => `127.0.0.1:${port}`),
      tls: certificatesOf(tls, 'application'),
    })

  it('reveals no key, value or token to an eavesdropper on client or node connections', async () => {
    const token = newToken(new SeededRandom(1))
    const auth = { tokens: [{ name: 'shop', hash: hashOfToken(token), roles: ['admin'] }] }
    for (const isEncrypted of [false, true]) {
      await using tap = await WireTap.open(PORTS)
      await using cluster = await startNodeCluster(FIRST_PORT, 3, isEncrypted ? { tls, auth } : { auth })
      const own = isEncrypted ? { tls: certificatesOf(tls, 'application') } : {}
      await using cache = await connect({ ...PATIENT, nodes: cluster.addresses, auth: { token }, ...own })
      // Repeat the write until it reaches all replicas, because on a busy machine a slow follower may be out of sync
      // for a while.
      await until(async () => {
        await cache.set(SECRET_KEY, SECRET_VALUE, { durability: 'all' })
        return isEncrypted || tap.count(SECRET_VALUE) >= 3
      }, 200)
      expect(await cache.get(SECRET_KEY)).toBe(SECRET_VALUE)
      const [keys = 0, values = 0, tokens = 0] = [SECRET_KEY, SECRET_VALUE, token].map((text) =>
        tap.count(text),
      )
      expect(tap.connections.length).toBeGreaterThan(6)
      if (isEncrypted) expect([keys, values, tokens]).toEqual([0, 0, 0])
      else {
        // Without TLS, the entry is visible at least three times: on its way to the primary, and to each of the two
        // followers.
        expect(Math.min(keys, values)).toBeGreaterThanOrEqual(3)
        expect(tokens).toBeGreaterThanOrEqual(3)
      }
    }
  })

  it.runIf(isFull)(
    'rejects a client with mismatched TLS settings at once, and the error names the cause',
    async () => {
      // This timeout exceeds the test's own time limit, so the test passes only if `connect` fails before the timeout.
      const connectTimeout = 1_000_000
      const refused = async (nodes: readonly string[], own?: TlsOptions): Promise<unknown> =>
        connect({ nodes, connectTimeout, ...(own && { tls: own }) }).catch((error: unknown) => error)
      {
        await using cluster = await startNodeCluster(FIRST_PORT, 3, { tls })
        const nodes = cluster.addresses
        expect(await refused(nodes)).toMatchObject({
          code: 'UNAUTHENTICATED',
          message: expect.stringMatching(/only encrypted connections/),
        })
        expect(await refused(nodes, { ca: tls.ca })).toMatchObject({
          message: expect.stringMatching(/requires a client certificate/),
        })
        const other = await TestAuthority.create()
        expect(await refused(nodes, { ca: other.ca })).toMatchObject({
          message: expect.stringMatching(/not signed by an authority/),
        })
      }
      await using open = await startNodeCluster(FIRST_PORT, 1)
      expect(await refused(open.addresses, { ca: tls.ca })).toMatchObject({
        message: expect.stringMatching(/does not speak TLS/),
      })
    },
  )

  it.runIf(isFull)('accepts an embedded member only if the member has a server certificate', async () => {
    await using cluster = await startNodeCluster(FIRST_PORT, 3, { tls })
    const address = `127.0.0.1:${FIRST_PORT + 3}`
    const embedded = { join: cluster.addresses, address, clients: 'required' } as const
    const asClient = connect({ ...PATIENT, embedded, tls: certificatesOf(tls, 'application') })
    await expect(asClient).rejects.toThrow(/application\.crt is not valid for servers/)
    await store.issue({ name: 'app1', hosts: LOCAL_HOSTS }, 30)
    const { ca, cert, key } = certificatesOf(tls, 'app1')
    const texts = { ca: await readFile(ca), cert: await readFile(cert), key: await readFile(key) }
    await using member = await connect({ ...PATIENT, embedded, tls: texts })
    await using cache = await client()
    await cache.set('x', 1, { durability: 'all' })
    expect(await member.get('x')).toBe(1)
    await using near = await connect({
      ...PATIENT,
      nodes: [address],
      tls: certificatesOf(tls, 'application'),
    })
    expect(await near.get('x')).toBe(1)
  })

  it.runIf(isFull)(
    'serves every call while the certificate authority and all certificates are replaced',
    async () => {
      await using cluster = await startNodeCluster(FIRST_PORT, 3, { tls })
      const load = new Load(client)
      try {
        await load.progress()
        const former = await certificateSerials(cluster.addresses)

        await store.renewAuthority('test')
        // Wait until every node trusts the new authority, by connecting with a client certificate from that authority.
        await store.issue({ name: 'probe' }, 30)
        for (const address of cluster.addresses)
          await until(() => isAccepted(address, certificatesOf(tls, 'probe')), 100)
        await load.progress()

        await issueAll()
        await until(
          async () => (await certificateSerials(cluster.addresses)).every((name, i) => name !== former[i]),
          100,
        )
        await load.progress()

        expect(await store.dropFormerAuthorities()).toBe(1)
        const now = await certificateSerials(cluster.addresses)
        await load.progress()
        expect(await certificateSerials(cluster.addresses)).toEqual(now)
      } finally {
        await load.stop()
      }
      expect(load.failures).toEqual([])
    },
  )

  it('keeps using the previous certificate while the new certificate file is invalid', async () => {
    await using cluster = await startNodeCluster(FIRST_PORT, 1, { tls })
    const [address = ''] = cluster.addresses
    const [before] = await certificateSerials([address])
    const { cert } = certificatesOf(tls, 'node1')
    const text = await readFile(cert, 'utf8')
    await writeFile(cert, text.slice(0, 200))
    await using cache = await client()
    expect(await cache.has('x')).toBe(false)
    expect(await certificateSerials([address])).toEqual([before])
  })

  /** Returns the serial numbers of the certificates that the nodes present. */
  async function certificateSerials(addresses: readonly string[]): Promise<string[]> {
    const ca = await readFile(tls.ca)
    return Promise.all(
      addresses.map(
        (address) =>
          new Promise<string>((resolve, reject) => {
            const socket = connectTls({ ...place(address), ca, ALPNProtocols: ['h2'] }, () => {
              resolve(socket.getPeerCertificate().serialNumber)
              socket.destroy()
            })
            socket.on('error', reject)
          }),
      ),
    )
  }
})

/** Generates load from one long-lived client and from a series of short-lived clients. */
class Load {
  readonly failures: string[] = []
  #calls = 0
  #connections = 0
  #isOver = false
  readonly #done: Promise<unknown>

  constructor(open: () => Promise<Cache>) {
    this.#done = Promise.all([this.#runLongLivedClient(open), this.#runShortLivedClients(open)])
  }

  /** Waits until another 100 calls and three connections have been made. */
  async progress(): Promise<void> {
    const [calls, connections] = [this.#calls + 100, this.#connections + 3]
    await until(async () => this.#calls >= calls && this.#connections >= connections, 20)
  }

  async stop(): Promise<void> {
    this.#isOver = true
    await this.#done
  }

  async #runLongLivedClient(open: () => Promise<Cache>): Promise<void> {
    await using cache = await open()
    while (!this.#isOver)
      await this.#try(2, async () => void (await cache.increment(`key-${this.#calls++ % 100}`)))
  }

  async #runShortLivedClients(open: () => Promise<Cache>): Promise<void> {
    while (!this.#isOver) {
      await this.#try(2, async () => {
        await using cache = await open()
        await cache.mset(Array.from({ length: 50 }, (_, i) => [`other-${i}`, i] as const))
        this.#connections++
      })
    }
  }

  async #try(pauseMs: number, call: () => Promise<void>): Promise<void> {
    try {
      await call()
    } catch (error) {
      this.failures.push(String(error))
      this.#isOver ||= this.failures.length > 10
    }
    await sleep(pauseMs)
  }
}

async function isAccepted(address: string, own: { ca: string; cert: string; key: string }): Promise<boolean> {
  try {
    await using cache = await connect({ ...PATIENT, nodes: [address], tls: own })
    return (await cache.has('x')) === false
  } catch {
    return false
  }
}

function place(address: string): { host: string; port: number } {
  const [host = '', port] = address.split(':')
  return { host, port: Number(port) }
}
