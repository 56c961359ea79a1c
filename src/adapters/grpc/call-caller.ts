/**
 * Who makes an ordinary gRPC call: the owner of the token in its metadata (`authorization: Bearer TOKEN`, RFC 6750), or
 * of the certificate of its connection.
 */

import { X509Certificate } from 'node:crypto'
import type { ServerUnaryCall } from '@grpc/grpc-js'
import { toCacheError } from '../../kernel/errors.ts'
import type { ReportRefusal } from '../../kernel/refusal-log.ts'
import type { Audit } from '../../security/audit.ts'
import type { AuditAction } from '../../security/audit-actions.ts'
import type { Caller } from '../../security/audited-admin.ts'
import type { Callers } from '../../security/callers.ts'
import { bearerTokenOf } from '../../security/tokens.ts'
import type { Remote } from '../../wire/transport.ts'
import { remoteCertificate } from '../tls/remote-certificate.ts'

/** What this needs of a call, unary or not. */
export type CalledBy = Pick<ServerUnaryCall<unknown, unknown>, 'metadata' | 'getPeer' | 'getAuthContext'>

export interface CallPorts {
  readonly callers: Callers
  readonly audit: Audit
  readonly refused: ReportRefusal
}

/** @throws CacheError UNAUTHENTICATED, which is recorded as a refusal of `action` */
export async function callerOf(
  call: CalledBy,
  action: AuditAction,
  { callers, audit }: CallPorts,
): Promise<Caller> {
  const address = call.getPeer()
  try {
    const token = bearerTokenOf(call.metadata.get('authorization').map(String), 'metadata')
    const remote: Remote = token === '' ? { address, tls: certificateOf(call) } : { address }
    return { identity: await callers.identify(remote, token), address }
  } catch (error) {
    const { code, message } = toCacheError(error)
    audit.record({ action, outcome: 'refused', address, details: { code, reason: message } })
    throw error
  }
}

/** grpc-js shows certificates that a trusted authority signed, and no others. */
function certificateOf(call: CalledBy): Remote['tls'] & object {
  const { sslPeerCertificate } = call.getAuthContext()
  if (sslPeerCertificate === undefined) return {}
  const certificate = remoteCertificate(new X509Certificate(sslPeerCertificate.raw))
  return certificate.expiresAtMs > Date.now() ? { certificate } : {}
}
