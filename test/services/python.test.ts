/** A Python client that grpcio-tools generates, with TLS and a token: it runs docs/guide/other-languages.md beside the shop. */

import { execFile } from 'node:child_process'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { parse } from 'yaml'
import { CertificateFolder, TestAuthority } from '../../scripts/harness/certificates.ts'
import type { Recorded } from '../../scripts/harness/processes.ts'
import { launchShop, urlOfShop } from '../../scripts/harness/shop-process.ts'
import { systemRandom } from '../../src/adapters/system/random.ts'
import type { Cache } from '../../src/client/cache.ts'
import { connect } from '../../src/client/connect.ts'
import { hashOfToken, newToken } from '../../src/security/tokens.ts'
import { examples } from '../cluster/house/guide-examples.ts'
import { type NodeCluster, startNodeCluster } from '../support/node-cluster.ts'
import { PATIENT } from '../support/patience.ts'

const FIRST_PORT = 25_410
const ROOT = resolve(import.meta.dirname, '../..')
const VENV = join(ROOT, '.ringcache/services/python')

function chapter(language: string): string[] {
  return examples(language)
    .filter(({ name }) => name.startsWith('other-languages: '))
    .map(({ code }) => code)
}

describe.skipIf(!existsSync(join(VENV, 'requirements.txt')))('a Python client', () => {
  const tokens = { admin: newToken(systemRandom), pricing: newToken(systemRandom) }
  let certificates: CertificateFolder
  let folder: string
  let cluster: NodeCluster
  let cache: Cache
  let shop: Recorded
  let shopUrl: string

  async function run(command: string, code: string, token = tokens.pricing): Promise<string> {
    const env = {
      PATH: `${VENV}/bin:${process.env['PATH']}`,
      RINGCACHE_CA: certificates.sources.ca,
      RINGCACHE_TOKEN: token,
    }
    return (await promisify(execFile)(command, ['-c', code], { cwd: folder, env })).stdout
  }

  /** Runs code after the chapter's first block, which connects. `expression  # => value` is an assertion. */
  function python(code: string, token?: string): Promise<string> {
    const program = `${chapter('python')[0]}\n${code}`
      .replace('127.0.0.1:7401', cluster.addresses[1] as string)
      .replaceAll(/timeout=\d+/g, 'timeout=30')
      .replaceAll(/^( *)(\S.*?) {2}# => (.*)$/gm, '$1assert (got := $2) == $3, got; print("holds")')
    return run('python', program, token)
  }

  beforeAll(async () => {
    certificates = new CertificateFolder()
    folder = mkdtempSync(join(tmpdir(), 'ringcache-python-'))
    const authority = await TestAuthority.create()
    certificates.write({ ca: authority.ca, ...(await authority.node()) })
    const { regions } = parse(readFileSync(join(ROOT, 'examples/shop/cluster.yaml'), 'utf8'))
    cluster = await startNodeCluster(FIRST_PORT, 3, {
      regions: { ...regions, users: {} },
      tls: certificates.sources,
      auth: {
        tokens: Object.entries(tokens).map(([name, token]) => ({
          name,
          hash: hashOfToken(token),
          roles: [name],
        })),
      },
      access: [
        { pattern: '*', permissions: ['read', 'write', 'delete'], roles: ['pricing'] },
        { channels: ['orders'], permissions: ['read', 'write'], roles: ['pricing'] },
      ],
    })
    const { ca } = certificates.sources
    cache = await connect({
      ...PATIENT,
      nodes: cluster.addresses,
      tls: { ca },
      auth: { token: tokens.admin },
    })

    const env = { RINGCACHE_CA: ca, RINGCACHE_TOKEN: tokens.admin }
    shop = launchShop(join(folder, 'data/shop.db'), cluster.addresses, { env })
    shopUrl = await urlOfShop(shop)

    mkdirSync(join(folder, 'node_modules'))
    symlinkSync(ROOT, join(folder, 'node_modules/ringcache'))
    await run('sh', chapter('sh')[0]?.replace(/^pip .*/, '') ?? '')
  })
  afterAll(async () => {
    await shop?.end('SIGKILL')
    await cache?.close()
    await cluster?.close()
    certificates.remove()
    rmSync(folder, { recursive: true })
  })

  const pages = (): Promise<string[]> =>
    Promise.all(['', 'products/3'].map(async (path) => (await fetch(shopUrl + path)).text()))

  it('changes a price and invalidates its tag, and the shop shows the new price', async () => {
    const change = chapter('python')[1] as string
    const before = await pages()
    for (const page of before) expect(page).not.toContain('$12.34')
    // The database has the new price now, so the pages are from the cache.
    await expect(python(change, newToken(systemRandom))).rejects.toThrow('StatusCode.UNAUTHENTICATED')
    expect(await pages()).toEqual(before)
    await python(change)
    for (const page of await pages()) expect(page).toContain('$12.34')
  })

  it('runs the other examples of the chapter', async () => {
    const users = cache.region('users', { serializer: 'json' })
    await users.set('user:1', { name: 'Ada', visits: 5_000_000_000 })
    const code = chapter('python').slice(2).join('\n')
    expect((await python(code)).match(/^holds$/gm)).toHaveLength(code.split('# =>').length - 1)
    expect(await cache.region('users').get('user:2')).toEqual({ name: 'Grace', seenAt: 1798197376000 })
    expect(await cache.mget(['visit:1', 'visits'])).toEqual([{ seenAt: 1798197376000 }, 2])
  })

  it('sees values as the chapter says', async () => {
    const long = 'compressed '.repeat(1000)
    await cache.mset({ number: [5_000_000_000], date: [new Date(0)], map: { a: new Map([[1, 2]]) }, long })
    await cache.region('default', { serializer: 'json' }).set('text', 'Ada')
    const output = await python(`
import msgpack
def get(key, **more): return cache.Get(pb.GetRequest(key=key, **more), timeout=30).entry.value
cache.Set(pb.SetRequest(key="time", value=pb.Value(data=msgpack.packb([1798197376000]), encoding=pb.MSGPACK)), timeout=30)
print(msgpack.unpackb(get("number").data))
print(type(msgpack.unpackb(get("date").data)[0]).__name__, type(msgpack.unpackb(get("map").data)).__name__)
print(pb.Encoding.Name(get("text").encoding), get("text").data)
print(len(get("long").data), get("long", accept_lz4=True).lz4)`)
    expect(output).toBe(`[5000000000.0]\nTimestamp ExtType\nTEXT b'Ada'\n${long.length} True\n`)
    expect(await cache.get('time')).toEqual([1798197376000n])
  })
})
