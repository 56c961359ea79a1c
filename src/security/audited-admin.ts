/**
 * Records the actions of operators in the audit log. All calls of the admin API pass through here, regardless of their
 * transport.
 *
 * A call that changes something is recorded with its outcome. Other calls are recorded only if they are refused.
 */

import { toCacheError } from '../kernel/errors.ts'
import type { AdminApi } from '../wire/services/admin.ts'
import { ADMIN_METHODS, type AdminRequest, handlingOf } from './admin-calls.ts'
import type { Audit } from './audit.ts'
import type { Identity } from './identity.ts'

/** The identity and address of the caller of an admin method. */
export interface Caller {
  readonly identity: Identity
  /** The caller's `host:port`, or the name of the calling process. */
  readonly address: string
}

/**
 * The admin API with the caller as a second parameter of each method. A plain `AdminApi` also fits this type, and
 * ignores the caller.
 */
export type CalledAdmin = {
  readonly [Method in keyof AdminApi]: (
    request: AdminRequest<Method>,
    caller: Caller,
  ) => ReturnType<AdminApi[Method]>
}

/** Wraps the admin API so that its calls are recorded in the audit log. */
export function auditedAdmin(admin: CalledAdmin, audit: Audit): CalledAdmin {
  const audited = ADMIN_METHODS.map((method) => [
    method,
    (request: never, caller: Caller) => recorded(admin, method, request, caller, audit),
  ])
  return Object.fromEntries(audited) as CalledAdmin
}

async function recorded<Method extends keyof AdminApi>(
  admin: CalledAdmin,
  method: Method,
  request: AdminRequest<Method>,
  caller: Caller,
  audit: Audit,
): Promise<unknown> {
  const what = handlingOf(method, request).recorded
  const from = { caller: caller.identity, address: caller.address }
  try {
    const reply = await admin[method](request, caller)
    if (what !== undefined) audit.record({ ...what, outcome: 'done', ...from })
    return reply
  } catch (error) {
    const { code, message } = toCacheError(error)
    const isRefused = code === 'UNAUTHENTICATED' || code === 'PERMISSION_DENIED'
    const { action, details } = what ?? { action: 'admin.called', details: { method } }
    if (isRefused || what !== undefined)
      audit.record({
        action,
        outcome: isRefused ? 'refused' : 'failed',
        ...from,
        details: { ...details, code, reason: message },
      })
    throw error
  }
}
