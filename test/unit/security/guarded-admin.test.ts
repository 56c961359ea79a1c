import { describe, expect, it } from 'vitest'
import { AccessTable } from '../../../src/security/access.ts'
import { ADMIN_METHODS } from '../../../src/security/admin-calls.ts'
import type { CalledAdmin } from '../../../src/security/audited-admin.ts'
import { guardedAdmin } from '../../../src/security/guarded-admin.ts'
import type { Identity } from '../../../src/security/identity.ts'
import type { Permission } from '../../../src/topology/security-record.ts'

/**
 * Some admin methods either read or modify state, depending on the request. This request makes all such methods modify
 * state.
 */
const CHANGE = { action: 'START', cancel: true }
/**
 * The `list` and `get` methods that need more than the `monitor` permission. These methods reveal credentials or access
 * rules, or can cancel a backup run.
 */
const GUARDED_VIEWS = ['listAccess', 'listRevoked', 'getBackupRun']
const VIEWS = [
  ...['status', 'clusterCheck', 'clusterSafe', 'verifyReplicas', 'jobHistory'],
  ...ADMIN_METHODS.filter((method) => /^(list|get)/.test(method) && !GUARDED_VIEWS.includes(method)),
]

const api = Object.fromEntries(
  ADMIN_METHODS.map((method) => [method, async () => ({})]),
) as unknown as CalledAdmin

function called(permissions: readonly Permission[], request: object, identity?: Partial<Identity>) {
  const table = new AccessTable()
  table.adopt([{ pattern: '*', regions: [], channels: [], permissions, roles: ['ops'] }], [])
  return allowedBy(() => table, request, identity)
}

/** Calls every admin method, and returns the methods that were allowed and the error codes of the other methods. */
async function allowedBy(
  table: () => AccessTable | undefined,
  request: object,
  identity: Partial<Identity> = {},
): Promise<{ allowed: string[]; codes: Set<string> }> {
  const admin = guardedAdmin(api, table)
  const caller = {
    identity: { name: 'x', roles: ['ops'], proof: 'token', ...identity } as Identity,
    address: '',
  }
  const allowed: string[] = []
  const codes = new Set<string>()
  for (const method of ADMIN_METHODS) {
    const call = admin[method] as (request: object, by: typeof caller) => Promise<unknown>
    await call(request, caller).then(
      () => allowed.push(method),
      (error: { code: string }) => codes.add(error.code),
    )
  }
  return { allowed, codes }
}

describe('administrative calls', () => {
  it('need the permission `monitor` if they are read-only, and otherwise `admin`', async () => {
    const { allowed, codes } = await called(['monitor'], CHANGE)
    expect(allowed.sort()).toEqual([...VIEWS].sort())
    expect([...codes]).toEqual(['PERMISSION_DENIED'])
    expect((await called(['monitor'], { action: 'SHOW', cancel: false })).allowed.sort()).toEqual(
      [...VIEWS, 'rebalance', 'failoverNode', 'getBackupRun'].sort(),
    )
    expect((await called(['admin'], CHANGE)).allowed).toEqual(ADMIN_METHODS)
  })

  it('are refused if the caller has only the permissions read, write and delete', async () => {
    expect((await called(['read', 'write', 'delete'], CHANGE)).allowed).toEqual([])
  })

  it('are open to the role admin and to other nodes, whatever the rules are', async () => {
    expect((await called(['read'], CHANGE, { roles: ['admin'] })).allowed).toEqual(ADMIN_METHODS)
    expect((await called(['read'], CHANGE, { roles: [], proof: 'node' })).allowed).toEqual(ADMIN_METHODS)
  })

  it('are refused until the node knows the rules', async () => {
    const { allowed, codes } = await allowedBy(() => undefined, CHANGE)
    expect(allowed).toEqual([])
    expect([...codes]).toEqual(['NOT_READY'])
  })
})
