/**
 * Converts TLS errors into errors that give the cause and say what to do. These errors never set the `failure` field.
 * That field is taken as evidence that the peer is dead, but a peer that presents a wrong certificate is alive.
 */

import { CacheError } from '../../kernel/errors.ts'

/** The Node.js error codes for a response that is not TLS. */
const OTHER_PROTOCOL: ReadonlySet<string> = new Set([
  'ERR_SSL_WRONG_VERSION_NUMBER',
  'ERR_SSL_PACKET_LENGTH_TOO_LONG',
  'ERR_SSL_UNEXPECTED_MESSAGE',
  'ERR_SSL_RECORD_LAYER_FAILURE',
  'ERR_SSL_INVALID_RECORD_TYPE',
  'ERR_SSL_HTTP_REQUEST',
])

const EXPIRED = 'create another one, with `ringcache cert issue NAME --force` if it came from there'

/**
 * Explanations for certificate errors (https://nodejs.org/api/tls.html#x509-certificate-error-codes) and for TLS alerts
 * from the peer.
 */
const MEANINGS: Readonly<Record<string, string>> = {
  CERT_HAS_EXPIRED: `its certificate has expired: ${EXPIRED}. Or the clock of this machine is wrong`,
  CERT_NOT_YET_VALID: 'its certificate is not valid yet: is the clock of this machine right?',
  CERT_REVOKED: 'its certificate is revoked',
  INVALID_PURPOSE: 'its certificate may not be used by servers: give the node a server certificate',
  ERR_SSL_TLSV1_ALERT_UNKNOWN_CA:
    'it does not trust the authority that signed the certificate of this process: use one of an authority in its `ca`',
  ERR_SSL_SSLV3_ALERT_CERTIFICATE_EXPIRED: `the certificate of this process has expired: ${EXPIRED}`,
  ERR_SSL_SSLV3_ALERT_BAD_CERTIFICATE: 'it refuses the certificate of this process',
  ERR_SSL_TLSV13_ALERT_CERTIFICATE_REQUIRED:
    'it requires a client certificate: give `cert` and `key` (RINGCACHE_CERT, RINGCACHE_KEY)',
  ERR_SSL_TLSV1_ALERT_NO_APPLICATION_PROTOCOL:
    'it speaks TLS, but not HTTP/2: correct the address, or let the proxy there speak HTTP/2',
  ERR_SSL_TLSV1_ALERT_PROTOCOL_VERSION: 'it does not support TLS 1.2 or later',
  ERR_SSL_UNSUPPORTED_PROTOCOL: 'it does not support TLS 1.2 or later',
}

export function isOtherProtocol(error: unknown): boolean {
  return OTHER_PROTOCOL.has(codeOf(error))
}

/** @returns undefined when the error has nothing to do with TLS, such as a refused connection */
export function tlsError(error: unknown, address: string): CacheError | undefined {
  const code = codeOf(error)
  const node = { node: address, cause: error }
  if (isOtherProtocol(error)) {
    return new CacheError(
      'CONFIGURATION',
      `${address} does not speak TLS: connect to it without \`tls\`, or add a section \`tls\` to the cluster.yaml of its nodes`,
      node,
    )
  }
  const meaning = MEANINGS[code] ?? (isTrustError(code) ? unknownAuthority(code) : undefined)
  if (code === 'ERR_TLS_CERT_ALTNAME_INVALID') {
    const { host, cert } = error as { host?: string; cert?: { subjectaltname?: string } }
    const names = cert?.subjectaltname ?? 'no name'
    return new CacheError(
      'UNAUTHENTICATED',
      `the certificate of ${address} is not for ${host}, but for ${names}: connect to one of these, or give the node a certificate for all its addresses`,
      node,
    )
  }
  if (meaning !== undefined)
    return new CacheError('UNAUTHENTICATED', `no secure connection to ${address}: ${meaning}`, node)
  if (!code.startsWith('ERR_SSL_') && !code.startsWith('ERR_TLS_')) return undefined
  return new CacheError('UNAVAILABLE', `no TLS connection to ${address}: ${messageOf(error)}`, node)
}

function isTrustError(code: string): boolean {
  return /^(?:UNABLE_TO_|SELF_SIGNED_|DEPTH_ZERO_|CERT_(?:UNTRUSTED|REJECTED|CHAIN|SIGNATURE)|INVALID_CA|ERROR_IN_CERT|PATH_LENGTH)/.test(
    code,
  )
}

function unknownAuthority(code: string): string {
  return `its certificate is not signed by an authority that this process trusts (${code}). Give the file with the certificate of that authority, such as certs/ca.crt, as \`ca\` of the option \`tls\` or as RINGCACHE_CA. It needs the root authority; intermediate ones follow the certificate of the node in its file`
}

function codeOf(error: unknown): string {
  const { code } = (error ?? {}) as { code?: unknown }
  return typeof code === 'string' ? code : ''
}

function messageOf(error: unknown): string {
  // Prefer `reason`, because OpenSSL clutters `message` with source locations: `…:error:0A000410:SSL
  // routines:ssl3_read_bytes:reason:../deps/…:1605:`
  const { reason, message } = error as { reason?: string; message?: string }
  return reason ?? message ?? String(error)
}
