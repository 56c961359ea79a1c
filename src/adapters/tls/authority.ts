/**
 * Creates a certificate authority, and issues node and client certificates. Keys are EC P-256.
 *
 * The X.509 library is bundled into the built command (scripts/build-lib.ts), and is not a dependency of the package.
 */

import { createPrivateKey, generateKeyPairSync, randomBytes, webcrypto, X509Certificate } from 'node:crypto'
import { isIP } from 'node:net'

/** A certificate and its private key, both in PEM format. */
export interface KeyPair {
  readonly cert: string
  readonly key: string
}

export interface Validity {
  /** The start of the validity period, in milliseconds since the Unix epoch. */
  readonly fromMs: number
  readonly untilMs: number
}

export interface CertificateRequest extends Validity {
  /** The common name. */
  readonly name: string
  /** The subject's organizational units, which hold a client's roles. */
  readonly units?: readonly string[]
  /**
   * The host names and IP addresses for which the certificate is valid as a server certificate. Without hosts, the
   * certificate is only for clients.
   */
  readonly hosts?: readonly string[]
}

const ALGORITHM = { name: 'ECDSA', namedCurve: 'P-256', hash: 'SHA-256' }
const SERIAL_BYTES = 16

export async function createAuthority(name: string, { fromMs, untilMs }: Validity): Promise<KeyPair> {
  const x509 = await library()
  const keys = newKeys()
  const publicKey = await publicKeyOf(keys.publicDer)
  const certificate = await x509.X509CertificateGenerator.createSelfSigned({
    serialNumber: newSerial(),
    name: new x509.Name([{ CN: [{ utf8String: name }] }]),
    notBefore: new Date(fromMs),
    notAfter: new Date(untilMs),
    keys: { publicKey, privateKey: await signingKeyOf(keys.key) },
    signingAlgorithm: ALGORITHM,
    extensions: [
      new x509.BasicConstraintsExtension(true, 0, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.keyCertSign | x509.KeyUsageFlags.cRLSign, true),
      await x509.SubjectKeyIdentifierExtension.create(publicKey),
    ],
  })
  return { cert: `${certificate.toString('pem')}\n`, key: keys.key }
}

export async function issueCertificate(authority: KeyPair, request: CertificateRequest): Promise<KeyPair> {
  const x509 = await library()
  const { name, units = [], hosts = [], fromMs, untilMs } = request
  const issuer = new x509.X509Certificate(new X509Certificate(authority.cert).raw)
  const keys = newKeys()
  const publicKey = await publicKeyOf(keys.publicDer)
  const { clientAuth, serverAuth } = x509.ExtendedKeyUsage
  const names = hosts.map((host) => ({ type: isIP(host) === 0 ? 'dns' : 'ip', value: host }) as const)
  const certificate = await x509.X509CertificateGenerator.create({
    serialNumber: newSerial(),
    // Pass the names as `utf8String`, because the library would interpret escape sequences in plain strings.
    subject: new x509.Name([
      { CN: [{ utf8String: name }] },
      ...units.map((unit) => ({ OU: [{ utf8String: unit }] })),
    ]),
    issuer: issuer.subjectName,
    notBefore: new Date(fromMs),
    notAfter: new Date(untilMs),
    publicKey,
    signingKey: await signingKeyOf(authority.key),
    signingAlgorithm: ALGORITHM,
    extensions: [
      new x509.BasicConstraintsExtension(false, undefined, true),
      new x509.KeyUsagesExtension(x509.KeyUsageFlags.digitalSignature, true),
      new x509.ExtendedKeyUsageExtension(names.length === 0 ? [clientAuth] : [serverAuth, clientAuth]),
      await x509.AuthorityKeyIdentifierExtension.create(issuer.publicKey),
      await x509.SubjectKeyIdentifierExtension.create(publicKey),
      ...(names.length === 0 ? [] : [new x509.SubjectAlternativeNameExtension(names)]),
    ],
  })
  return { cert: `${certificate.toString('pem')}\n`, key: keys.key }
}

/**
 * Loads the X.509 library with stubs for the decorator metadata polyfill. The library requires the polyfill while it
 * loads, but does not need it afterwards.
 */
async function library(): Promise<typeof import('@peculiar/x509')> {
  // The cast is needed because the type of `Reflect` lacks the functions that the polyfill adds.
  const reflect = Reflect as unknown as Record<string, unknown>
  for (const name of ['getMetadata', 'getOwnMetadata', 'defineMetadata']) reflect[name] ??= () => undefined
  return import('@peculiar/x509')
}

function newKeys(): { readonly key: string; readonly publicDer: Buffer } {
  const { privateKey, publicKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  return {
    key: privateKey.export({ type: 'pkcs8', format: 'pem' }).toString(),
    publicDer: publicKey.export({ type: 'spki', format: 'der' }),
  }
}

function publicKeyOf(der: Buffer): Promise<webcrypto.CryptoKey> {
  return webcrypto.subtle.importKey('spki', Uint8Array.from(der), ALGORITHM, true, ['verify'])
}

function signingKeyOf(pem: string): Promise<webcrypto.CryptoKey> {
  const der = createPrivateKey(pem).export({ type: 'pkcs8', format: 'der' })
  return webcrypto.subtle.importKey('pkcs8', der, ALGORITHM, false, ['sign'])
}

function newSerial(): string {
  const bytes = randomBytes(SERIAL_BYTES)
  // Make the serial a positive number without leading zeros (RFC 5280, section 4.1.2.2).
  bytes[0] = ((bytes[0] as number) & 0x3f) | 0x40
  return bytes.toString('hex')
}
