/** The interface for recording security events and administrative actions in the audit log. */

import type { AuditAction } from './audit-actions.ts'
import type { Identity } from './identity.ts'

export interface AuditEntry {
  readonly action: AuditAction
  readonly outcome: AuditOutcome
  /** The caller's identity, or undefined if the caller was not authenticated. */
  readonly caller?: Identity | undefined
  /** The address from which the call came. */
  readonly address?: string | undefined
  /** Details about the subject of the action. They never contain cached values or tokens. */
  readonly details?: Readonly<Record<string, unknown>>
}

export type AuditOutcome = 'done' | 'refused' | 'failed'

export interface Audit {
  /** Records an entry. Never throws, and never waits for the disk. */
  record(entry: AuditEntry): void
}

export const NO_AUDIT: Audit = { record(): void {} }
