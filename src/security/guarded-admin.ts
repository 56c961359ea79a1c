/**
 * Checks whether operators may do what they ask for. Every call of the admin API passes through here, whoever transports it.
 * Looking needs the permission `monitor`, changes need `admin`.
 */

import { CacheError } from '../kernel/errors.ts'
import type { Permission } from '../topology/security-record.ts'
import type { AccessTable } from './access.ts'
import { ADMIN_METHODS, handlingOf } from './admin-calls.ts'
import type { CalledAdmin, Caller } from './audited-admin.ts'
import { ADMIN_ROLE, type Identity } from './identity.ts'

/**
 * The same API, which refuses callers without the permission.
 * @param table undefined until the node knows the rules: only the role `admin` may call it then
 */
export function guardedAdmin(admin: CalledAdmin, table: () => AccessTable | undefined): CalledAdmin {
  const guarded = ADMIN_METHODS.map((method) => [
    method,
    async (request: never, caller: Caller) => {
      requirePermission(caller.identity, handlingOf(method, request).needs, `the call ${method}`, table())
      return admin[method](request, caller)
    },
  ])
  return Object.fromEntries(guarded) as CalledAdmin
}

/** @throws CacheError PERMISSION_DENIED, NOT_READY */
export function requirePermission(
  identity: Identity,
  permission: Permission,
  what: string,
  table: AccessTable | undefined,
): void {
  if (identity.proof === 'node' || identity.roles.includes(ADMIN_ROLE)) return
  if (table === undefined)
    throw new CacheError(
      'NOT_READY',
      'this node does not know the access rules yet: a new cluster waits for all nodes of its cluster.yaml',
    )
  table.requireOnCluster(identity, permission, what)
}
