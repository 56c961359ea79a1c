/** Extracts the details of the certificate that a connection's peer has presented. */

import type { X509Certificate } from 'node:crypto'
import { isIP } from 'node:net'
import type { TLSSocket } from 'node:tls'
import type { RemoteCertificate, RemoteTls } from '../../wire/transport.ts'

/** Extended key usages (RFC 5280, section 4.2.1.12). */
const SERVER_USAGE = '1.3.6.1.5.5.7.3.1'
export const CLIENT_USAGE = '1.3.6.1.5.5.7.3.2'

/**
 * Returns whether a certificate allows an extended key usage. A certificate that lists no usages allows every usage.
 */
export function allows(certificate: X509Certificate, usage: string): boolean {
  return (certificate.keyUsage as readonly string[] | undefined)?.includes(usage) ?? true
}

/** Returns the first name in `subjectAltName`, which identifies a certificate that has no subject. */
export function alternativeName({ subjectAltName = '' }: X509Certificate): string {
  return /^[^:]*:([^,]*)/.exec(subjectAltName)?.[1] ?? ''
}

/** @param nowMs the current time, in milliseconds since the Unix epoch */
export function remoteTls(socket: Pick<TLSSocket, TlsFacts>, nowMs: number): RemoteTls {
  const presented = socket.getPeerX509Certificate()
  // Check for a certificate first, because `authorized` is also true for a resumed session without a certificate.
  if (presented === undefined) return {}
  if (!socket.authorized) return { refused: refusalOf(String(socket.authorizationError), presented) }
  // Check the expiry here, because a TLS session can be resumed after its certificate has expired.
  if (Date.parse(presented.validTo) <= nowMs) return { refused: refusalOf('CERT_HAS_EXPIRED', presented) }
  return { certificate: remoteCertificate(presented) }
}

type TlsFacts = 'getPeerX509Certificate' | 'authorized' | 'authorizationError'

export function remoteCertificate(certificate: X509Certificate): RemoteCertificate {
  // Widen the type of the certificate's subject. An attribute may be missing, or be an array if it occurs several
  // times.
  const subject: Record<string, string | string[] | undefined> = (certificate.toLegacyObject().subject ??
    {}) as never
  return {
    name: listOf(subject['CN'])[0] ?? alternativeName(certificate),
    units: listOf(subject['OU']),
    fingerprint: certificate.fingerprint256.replaceAll(':', '').toLowerCase(),
    expiresAtMs: Date.parse(certificate.validTo),
    isServer: allows(certificate, SERVER_USAGE),
    covers: (host) =>
      (isIP(host) === 0 ? certificate.checkHost(host, { subject: 'never' }) : certificate.checkIP(host)) !==
      undefined,
  }
}

function listOf(value: string | readonly string[] | undefined): readonly string[] {
  if (value === undefined) return []
  return typeof value === 'string' ? [value] : value
}

function refusalOf(code: string, certificate: X509Certificate): string {
  switch (code) {
    case 'CERT_HAS_EXPIRED':
      return `the certificate presented expired on ${certificate.validTo}`
    case 'CERT_NOT_YET_VALID':
      return `the certificate presented is valid from ${certificate.validFrom} only`
    case 'INVALID_PURPOSE':
      return 'the certificate presented may not be used by clients (extended key usage clientAuth)'
    default:
      return `the certificate presented is not signed by an authority that this node trusts (${code}), or comes without its intermediate certificates`
  }
}
