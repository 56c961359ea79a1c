/**
 * Checks the permissions of operators. Every call of the admin API passes through here, regardless of its transport.
 * Reading needs the permission `monitor`, and changes need `admin`.
 */

import { CacheError } from '../kernel/errors.ts'
import type { Permission } from '../topology/security-record.ts'
import type { AccessTable } from './access.ts'
import { ADMIN_METHODS, handlingOf } from './admin-calls.ts'
import type { CalledAdmin, Caller } from './audited-admin.ts'
import { ADMIN_ROLE, type Identity } from './identity.ts'

/**
 * Wraps the admin API so that it refuses callers who lack the required permission.
 * @param table returns the access table, or undefined until the node knows the rules. Until then, only the role `admin`
 * is accepted.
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

/** Checks that the caller has a cluster-wide permission. @throws CacheError PERMISSION_DENIED, NOT_READY */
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
