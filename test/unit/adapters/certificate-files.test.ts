import { rmSync, utimesSync } from 'node:fs'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { KeyPair } from '../../../src/adapters/tls/authority.ts'
import { CertificateFiles } from '../../../src/adapters/tls/certificate-files.ts'
import { CertificateFolder, TestAuthority } from '../../harness/certificates.ts'

describe('certificate files', () => {
  let folder: CertificateFolder
  let authority: TestAuthority
  let own: KeyPair

  beforeEach(async () => {
    folder = new CertificateFolder()
    authority = await TestAuthority.create()
    own = await authority.client()
    folder.write({ ca: authority.ca, ...own })
  })
  afterEach(() => folder.remove())

  /** Backdates the files, so that they do not look as if they were being replaced right now. */
  function backdateFiles(): void {
    for (const file of Object.values(folder.sources)) utimesSync(file, 1, 1)
  }

  it('are reloaded only when the new certificate and the new key match', async () => {
    const files = await CertificateFiles.open(folder.sources)
    expect(await files.refresh()).toBe(false)
    const next = await authority.client('bob')
    folder.write({ cert: next.cert })
    expect(await files.refresh()).toBe(false)
    expect(files.problem?.message).toMatch(/own\.key does not belong to the certificate .*own\.crt/)
    expect(files.current.own?.subject).toBe('CN=alice')
    folder.write({ key: next.key })
    expect(await files.refresh()).toBe(true)
    expect(files.problem).toBeUndefined()
    expect(files.current.own?.subject).toBe('CN=bob')
  })

  it('stay in use while their replacements are damaged, incomplete or missing', async () => {
    const files = await CertificateFiles.open(folder.sources)
    const { current } = files
    for (const [damage, message] of [
      [() => folder.write({ cert: own.cert.slice(0, 300) }), /own\.crt holds no certificate/],
      [() => folder.write({ cert: own.cert.replace(/\n.{20}/, '\n') }), /certificate 1 of .* is damaged/],
      [() => rmSync(folder.sources.cert), /own\.crt can't be read: there is no such file/],
      [() => folder.write({ cert: own.cert, key: '' }), /own\.key holds no private key/],
    ] as const) {
      damage()
      expect(await files.refresh()).toBe(false)
      expect(files.problem?.message).toMatch(message)
      expect(files.current).toBe(current)
    }
    folder.write({ key: own.key })
    // The files have their original content again, so `refresh` reports no change.
    expect(await files.refresh()).toBe(false)
    expect(files.problem).toBeUndefined()
  })

  it('the error for an invalid key never quotes the key', async () => {
    const secret = own.key.split('\n')[1] as string
    for (const key of [own.key.slice(0, 100), own.key.replace('PRIVATE', 'ENCRYPTED PRIVATE'), secret]) {
      for (const isPath of [true, false]) {
        folder.write({ key })
        backdateFiles()
        // A string that is not in PEM counts as a path.
        if (!isPath && !key.includes('-----BEGIN')) continue
        const sources = isPath ? folder.sources : { ...folder.sources, key }
        const error = await CertificateFiles.open(sources).catch((cause: unknown) => cause as Error)
        expect(error).toMatchObject({ code: 'CONFIGURATION' })
        expect(JSON.stringify([String(error), (error as Error).cause])).not.toContain(secret.slice(0, 20))
      }
    }
    await expect(CertificateFiles.open({ cert: own.cert })).rejects.toThrow(/needs its key/)
  })

  it('can be opened when the key is replaced a moment after the certificate', async () => {
    const next = await authority.client('bob')
    folder.write({ cert: next.cert })
    const opening = CertificateFiles.open(folder.sources)
    setImmediate(() => folder.write({ key: next.key }))
    expect((await opening).current.own?.subject).toBe('CN=bob')
  })

  it("a node's certificate must name the node's host and be valid for server authentication", async () => {
    const open = (host: string): Promise<CertificateFiles> => {
      backdateFiles()
      return CertificateFiles.open({ ...folder.sources, host })
    }
    await expect(open('127.0.0.1')).rejects.toThrow(/own\.crt is not valid for servers/)
    folder.write(await authority.node({ hosts: ['cache-1.example', '10.0.0.1'] }))
    for (const host of ['cache-1.example', 'Cache-1.Example', '10.0.0.1'])
      expect((await open(host)).problem).toBeUndefined()
    await expect(open('10.0.0.2')).rejects.toThrow(
      /own\.crt is not for 10\.0\.0\.2, where others reach this node, but for DNS:cache-1\.example, IP Address:10\.0\.0\.1/,
    )
  })
})
