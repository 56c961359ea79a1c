/**
 * Identifies the caller of an ordinary gRPC call, by the token in the call's metadata (`authorization: Bearer TOKEN`,
 * RFC 6750) or by the connection's client certificate.
 */

import { X509Certificate } from 'node:crypto'
import type { ServerUnaryCall } from '@grpc/grpc-js'
import { toCacheError } from '../../../kernel/errors.ts'
import type { TransferBudget } from '../../../kernel/memory/transfer-budget.ts'
import type { ReportRefusal } from '../../../kernel/refusal-log.ts'
import type { Audit } from '../../../security/audit.ts'
import type { AuditAction } from '../../../security/audit-actions.ts'
import type { Caller } from '../../../security/audited-admin.ts'
import type { Callers } from '../../../security/callers.ts'
import { bearerTokenOf } from '../../../security/tokens.ts'
import type { Remote } from '../../../wire/transport.ts'
import { remoteCertificate } from '../../tls/remote-certificate.ts'

/** The members of a unary or streaming call that are needed to identify the caller. */
export type IdentifiableCall = Pick<
  ServerUnaryCall<unknown, unknown>,
  'metadata' | 'getPeer' | 'getAuthContext'
>

export interface CallPorts {
  readonly callers: Callers
  readonly audit: Audit
  readonly refused: ReportRefusal
  readonly transfers?: TransferBudget | undefined
}

/**
 * Authenticates the caller.
 * @throws CacheError UNAUTHENTICATED, which is recorded in the audit log as a refusal of `action`
 */
export function callerOf(call: IdentifiableCall, action: AuditAction, ports: CallPorts): Promise<Caller> {
  const authorization = call.metadata.get('authorization').map(String)
  return identifyCaller(authorization, call.getPeer(), () => certificateOf(call), action, ports)
}

/** Like `callerOf`, for a call that grpc-js has not seen yet. */
export async function identifyCaller(
  authorization: readonly string[],
  address: string,
  tls: () => Remote['tls'] & object,
  action: AuditAction,
  { callers, audit }: Pick<CallPorts, 'callers' | 'audit'>,
): Promise<Caller> {
  try {
    const token = bearerTokenOf(authorization, 'metadata')
    const remote: Remote = token === '' ? { address, tls: tls() } : { address }
    return { identity: await callers.identify(remote, token), address }
  } catch (error) {
    const { code, message } = toCacheError(error)
    audit.record({ action, outcome: 'refused', address, details: { code, reason: message } })
    throw error
  }
}

/**
 * Returns the caller's certificate unless it has expired. grpc-js exposes only certificates that a trusted authority
 * has signed.
 */
function certificateOf(call: IdentifiableCall): Remote['tls'] & object {
  const { sslPeerCertificate } = call.getAuthContext()
  if (sslPeerCertificate === undefined) return {}
  const certificate = remoteCertificate(new X509Certificate(sslPeerCertificate.raw))
  return certificate.expiresAtMs > Date.now() ? { certificate } : {}
}
