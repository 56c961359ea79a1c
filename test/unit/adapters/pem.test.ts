/**
 * Tests reading certificates and keys in the various formats that users supply. Also tests that errors do not reveal a
 * secret that a user has passed instead of a file path.
 */

import { createPrivateKey, X509Certificate } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { inspect } from 'node:util'
import { afterEach, beforeAll, beforeEach, expect, it } from 'vitest'
import { readKeys } from '../../../src/adapters/jwt/verification-keys.ts'
import { keysFrom } from '../../../src/adapters/keys/key-places.ts'
import { environmentToken } from '../../../src/adapters/system/environment-token.ts'
import type { KeyPair } from '../../../src/adapters/tls/authority.ts'
import { CertificateFiles } from '../../../src/adapters/tls/certificate-files.ts'
import { remoteCertificate } from '../../../src/adapters/tls/remote-certificate.ts'
import { CertificateFolder, TestAuthority, validity } from '../../harness/certificates.ts'

let authority: TestAuthority
let other: TestAuthority
let node: KeyPair
let folder: CertificateFolder
beforeAll(async () => {
  authority = await TestAuthority.create()
  other = await TestAuthority.create('other')
  node = await authority.node()
})
beforeEach(() => {
  folder = new CertificateFolder()
})
afterEach(() => folder.remove())

const base64 = (text: string): string => Buffer.from(text).toString('base64')

/**
 * Creates a certificate for the node's key that imitates a third-party issuer: it has no subject, and has the given
 * extended key usages.
 */
async function thirdPartyCertificate(usages: readonly string[]): Promise<string> {
  const x509 = await import('@peculiar/x509')
  const algorithm = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' }
  const der = createPrivateKey(authority.pair.key).export({ type: 'pkcs8', format: 'der' })
  const made = await x509.X509CertificateGenerator.create({
    issuer: new x509.X509Certificate(authority.ca).subjectName,
    notBefore: new Date(validity().fromMs),
    notAfter: new Date(validity().untilMs),
    publicKey: new x509.X509Certificate(node.cert).publicKey,
    signingKey: await crypto.subtle.importKey('pkcs8', der, algorithm, false, ['sign']),
    signingAlgorithm: algorithm,
    extensions: [
      new x509.SubjectAlternativeNameExtension([{ type: 'dns', value: 'localhost' }], true),
      ...(usages.length === 0 ? [] : [new x509.ExtendedKeyUsageExtension([...usages])]),
    ],
  })
  return made.toString('pem')
}

it.each<[string, (text: string) => string]>([
  ['with \\n for line ends', (text) => text.replaceAll('\n', '\\n')],
  ['on one line', (text) => text.replaceAll('\n', ' ')],
  ['without line ends', (text) => text.replaceAll('\n', '')],
  ['with CRLF and indented', (text) => text.replaceAll('\n', '\r\n\t')],
  ['in base64', base64],
])('reformatted PEM text (%s) is accepted from a string and from a UTF-16 file', async (_, change) => {
  const plain = { ca: authority.ca + other.ca, ...node }
  const texts = { ca: change(plain.ca), cert: change(node.cert), key: change(node.key) }
  const { texts: expected } = (await CertificateFiles.open(plain)).current
  expect((await CertificateFiles.open(texts)).current.texts).toEqual(expected)
  for (const name of ['ca', 'cert', 'key'] as const)
    writeFileSync(folder.sources[name], `\ufeff${texts[name]}`, 'utf16le')
  expect((await CertificateFiles.open(folder.sources)).current.texts).toEqual(expected)
})

it('the certificates of a chain are accepted in any order', async () => {
  const { current } = await CertificateFiles.open({ cert: authority.ca + node.cert, key: node.key })
  expect(current.own?.subject).toBe('CN=node1')
  expect(current.texts.cert).toBe(node.cert + authority.ca)
})

it('a node can use a certificate without a subject and without extended key usage', async () => {
  const cert = await thirdPartyCertificate([])
  const { current } = await CertificateFiles.open({
    ca: authority.ca,
    cert,
    key: node.key,
    host: 'localhost',
    provesToPeers: 'now',
  })
  expect(current.flaws).toEqual({})
  expect(remoteCertificate(new X509Certificate(cert))).toMatchObject({ name: 'localhost', isServer: true })
})

it.each<[string, () => Promise<Partial<KeyPair> & { ca?: string }>]>([
  ['clientAuth', async () => ({ cert: await thirdPartyCertificate(['1.3.6.1.5.5.7.3.1']) })],
  ['expired on', () => authority.node(validity(-3, -1))],
  ['valid from', () => authority.node(validity(1, 3))],
  ['not chain to a root authority', () => other.node()],
  ['not chain to a root authority', async () => ({ ca: other.ca })],
  ['is incomplete', async () => ({ ca: other.ca + authority.ca.slice(0, 200) })],
])('a node rejects new certificate files that would lock it out: %s', async (said, next) => {
  folder.write({ ca: authority.ca, ...node })
  const files = await CertificateFiles.open({ ...folder.sources, host: 'localhost', provesToPeers: 'later' })
  let changes = 0
  files.changed = () => changes++
  folder.write(await next())
  expect(await files.refresh()).toBe(false)
  expect(files.problem?.message).toContain(said)
  folder.write({ ca: authority.ca.trim() + other.ca, ...node })
  expect([await files.refresh(), changes]).toEqual([true, 1])
})

it.each(['CORP\\web', '#12', '"admin"', 'a+b, c=d', 'Büro'])(
  'the role %s is written to a client certificate unchanged',
  async (role) => {
    const { cert } = await authority.client('app', [role])
    expect(remoteCertificate(new X509Certificate(cert)).units).toEqual([role])
  },
)

it.each<[string, (secret: string) => unknown]>([
  ['tls.key', (key) => CertificateFiles.open({ cert: node.cert, key })],
  ['RINGCACHE_TOKEN_FILE', (path) => (environmentToken({ RINGCACHE_TOKEN_FILE: path }) as () => unknown)()],
  ['auth.jwt.secretFile', (path) => readKeys({ type: 'secretFile', path: `${folder.path}/${path}` })],
  ['a file of encryption keys', (file) => keysFrom({ file })()],
  ['a module of encryption keys', (module) => keysFrom({ module })()],
  ['a variable of encryption keys', (env) => keysFrom({ env })()],
])('an error does not reveal a secret that was given by mistake in place of %s', async (_, use) => {
  const secrets = [
    node.key.replaceAll(/-----.*|\n/g, ''),
    `rct_${'0123456789abcdef'.repeat(4)}`,
    'k1:q8/Zr1+xT/0bW/aa9Lk/u2Pq/7mN/cD4eF/gH5iJ/kL6=',
    'correct horse battery staple, and more',
  ]
  for (const secret of secrets) {
    const error = await (async () => use(secret))().catch((thrown: unknown) => thrown)
    expect(error).toMatchObject({ code: 'CONFIGURATION', message: expect.stringContaining('not shown') })
    expect(inspect(error)).not.toContain(secret.slice(-12))
  }
})
