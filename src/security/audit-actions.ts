/**
 * Lists every action that the audit log can record, with a description. `npm run docs` copies this table into
 * docs/reference/security.md.
 */

import { ADMIN_ACTIONS, type AdminAction } from './admin-calls.ts'

export type AuditAction = keyof typeof actions | AdminAction

const actions = {
  'connection.opened':
    'somebody connected to the port; only failures are recorded, and repeated ones of a host together',
  'client.connected': 'a client opened a stream; only refusals are recorded',
  'client.called': 'an operation of a client; only refusals are recorded',
  'client.expired': 'the credential of a connected client ended or was revoked',
  'node.connected':
    'another node, or something that claims to be one, opened a stream; only refusals are recorded',
  'node.answered':
    'this node called another one, and what answered did not prove that it is a node of the cluster',
  'node.claimed': "a node of the cluster sent a topology, an epoch or a ballot that can't be true",
  'admin.called': 'a call that changes nothing, such as a look at the status; only refusals are recorded',
  'node.started': 'the node started, with the settings that matter for security',
  'node.stopped': 'the node stopped in an orderly way',
  'http.requested': 'a request to the HTTP port; only refusals are recorded',
  'lock.broken': 'a lock was taken from its holder',
  'certificate.reloaded': 'the node reloaded its certificates',
  'audit.missing': 'entries are missing here, because the disk was full or hung',
  'audit.mended': 'the previous process ended during a write; the incomplete last line was removed',
  'audit.interrupted':
    'the previous file was changed, moved or removed by somebody else while the node ran, or is damaged',
} as const

export const AUDIT_ACTIONS: Readonly<Record<AuditAction, string>> = { ...actions, ...ADMIN_ACTIONS }
