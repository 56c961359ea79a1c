import { describe, expect, it } from 'vitest'
import { CacheError } from '../../../src/kernel/errors.ts'
import { ADMIN_METHODS } from '../../../src/security/admin-calls.ts'
import type { AuditEntry } from '../../../src/security/audit.ts'
import { auditedAdmin, type CalledAdmin } from '../../../src/security/audited-admin.ts'
import type { Identity } from '../../../src/security/identity.ts'
import type { StartBackupRunRequest } from '../../../src/wire/admin.ts'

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

/** An API whose every call answers `{}`, or fails with `error`. */
function audited(error?: CacheError): { admin: CalledAdmin; entries: AuditEntry[] } {
  const answer = async (): Promise<object> => {
    if (error !== undefined) throw error
    return {}
  }
  const api = Object.fromEntries(ADMIN_METHODS.map((method) => [method, answer])) as unknown as CalledAdmin
  const entries: AuditEntry[] = []
  return { admin: auditedAdmin(api, { record: (entry) => entries.push(entry) }), entries }
}

describe('the record of administrative calls', () => {
  it('names the action, its caller, where the call came from, and what it was about', async () => {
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

  it('holds an action that failed, with the reason, and passes the error on', async () => {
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

  it('holds every refused call, those that only read too', async () => {
    const { admin, entries } = audited(new CacheError('PERMISSION_DENIED', 'no'))
    await expect(admin.status({}, caller)).rejects.toThrow('no')
    await expect(admin.removeNode({ nodeId: 'node1' }, caller)).rejects.toThrow('no')
    expect(entries).toMatchObject([
      { action: 'admin.called', outcome: 'refused', details: { method: 'status' } },
      { action: 'node.removed', outcome: 'refused', details: { nodeId: 'node1' } },
    ])
  })

  it('does not hold calls that change nothing', async () => {
    const { admin, entries } = audited()
    await admin.status({}, caller)
    await admin.rebalance({ action: 'DRY_RUN', includeDrained: false }, caller)
    await admin.startBackupRun({ ...backup, dryRun: true }, caller)
    await admin.startBackupRun({ ...backup, action: 'LIST' }, caller)
    await admin.getBackupRun({ runId: '1', cancel: false }, caller)
    expect(entries).toEqual([])
  })

  it('records the creation and the deletion of a backup also with dryRun, which only a restore heeds', async () => {
    const { admin, entries } = audited()
    await admin.startBackupRun({ ...backup, action: 'CREATE', dryRun: true }, caller)
    await admin.startBackupRun({ ...backup, action: 'DELETE', dryRun: true }, caller)
    expect(entries.map(({ action }) => action)).toEqual(['backup.created', 'backup.deleted'])
  })

  it('tells what kind of action on backups and rebalances it was', async () => {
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
