import { describe, expect, it } from 'vitest'
import { CacheError } from '../../../src/kernel/errors.ts'
import { ADMIN_METHODS } from '../../../src/security/admin-calls.ts'
import type { AuditEntry } from '../../../src/security/audit.ts'
import { auditedAdmin, type CalledAdmin } from '../../../src/security/audited-admin.ts'
import type { Identity } from '../../../src/security/identity.ts'
import type { StartBackupRunRequest } from '../../../src/wire/services/admin.ts'

const ada: Identity = { name: 'ada', roles: ['operator'], proof: 'token', credential: 'ada-laptop' }
const caller = { identity: ada, address: '127.0.0.1:50000' }
const backup: StartBackupRunRequest = {
  action: 'RESTORE',
  name: 'nightly',
  place: '',
  bytesPerSecond: 0,
  resume: false,
  regions: ['sessions'],
  prefix: '',
  mode: 'newer',
  dryRun: false,
  skipDamaged: false,
}

/** Returns an audited admin API whose calls all return `{}` or fail with `error`, and the list of its audit entries. */
function audited(error?: CacheError): { admin: CalledAdmin; entries: AuditEntry[] } {
  const answer = async (): Promise<object> => {
    if (error !== undefined) throw error
    return {}
  }
  const api = Object.fromEntries(ADMIN_METHODS.map((method) => [method, answer])) as unknown as CalledAdmin
  const entries: AuditEntry[] = []
  return { admin: auditedAdmin(api, { record: (entry) => entries.push(entry) }), entries }
}

describe('the auditing of admin calls', () => {
  it("records the action, the caller, the caller's address and the details", async () => {
    const { admin, entries } = audited()
    await admin.dropRegion({ name: 'sessions' }, caller)
    expect(entries).toEqual([
      {
        action: 'region.dropped',
        outcome: 'done',
        caller: ada,
        address: '127.0.0.1:50000',
        details: { region: 'sessions' },
      },
    ])
  })

  it('records a failed action with its reason, and rethrows the error', async () => {
    const error = new CacheError('UNKNOWN_REGION', 'there is no region x')
    const { admin, entries } = audited(error)
    await expect(admin.dropRegion({ name: 'x' }, caller)).rejects.toBe(error)
    expect(entries).toMatchObject([
      {
        action: 'region.dropped',
        outcome: 'failed',
        details: { region: 'x', code: 'UNKNOWN_REGION', reason: 'there is no region x' },
      },
    ])
  })

  it('records every refused call, including read-only calls', async () => {
    const { admin, entries } = audited(new CacheError('PERMISSION_DENIED', 'no'))
    await expect(admin.status({}, caller)).rejects.toThrow('no')
    await expect(admin.removeNode({ nodeId: 'node1' }, caller)).rejects.toThrow('no')
    expect(entries).toMatchObject([
      { action: 'admin.called', outcome: 'refused', details: { method: 'status' } },
      { action: 'node.removed', outcome: 'refused', details: { nodeId: 'node1' } },
    ])
  })

  it('does not record calls that change nothing', async () => {
    const { admin, entries } = audited()
    await admin.status({}, caller)
    await admin.rebalance({ action: 'DRY_RUN', includeDrained: false }, caller)
    await admin.startBackupRun({ ...backup, dryRun: true }, caller)
    await admin.startBackupRun({ ...backup, action: 'LIST' }, caller)
    await admin.getBackupRun({ runId: '1', cancel: false }, caller)
    expect(entries).toEqual([])
  })

  it('records backup creations and deletions even with `dryRun`, which only restores honour', async () => {
    const { admin, entries } = audited()
    await admin.startBackupRun({ ...backup, action: 'CREATE', dryRun: true }, caller)
    await admin.startBackupRun({ ...backup, action: 'DELETE', dryRun: true }, caller)
    expect(entries.map(({ action }) => action)).toEqual(['backup.created', 'backup.deleted'])
  })

  it('records the specific action of backup and rebalance calls', async () => {
    const { admin, entries } = audited()
    await admin.startBackupRun(backup, caller)
    await admin.startBackupRun({ ...backup, action: 'CREATE' }, caller)
    await admin.getBackupRun({ runId: '1', cancel: true }, caller)
    await admin.rebalance({ action: 'PAUSE', includeDrained: false }, caller)
    expect(entries.map(({ action }) => action)).toEqual([
      'backup.restored',
      'backup.created',
      'backup.cancelled',
      'cluster.rebalanced',
    ])
    expect(entries[0]?.details).toEqual({
      backup: 'nightly',
      place: '',
      regions: ['sessions'],
      prefix: '',
      mode: 'newer',
    })
  })
})
