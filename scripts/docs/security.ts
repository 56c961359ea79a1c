/** Generates the table of actions in docs/reference/security.md. The other text of the document is handwritten. */

import { readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { AUDIT_ACTIONS } from '../../src/security/audit-actions.ts'
import { withTable } from './observability.ts'

const DOCUMENT: string = join(resolve(import.meta.dirname, '../..'), 'docs/reference/security.md')

/** Returns the full text of docs/reference/security.md with an updated table of audit actions. */
export function securityDoc(): string {
  const rows = Object.entries(AUDIT_ACTIONS).map(([action, meaning]) => `| \`${action}\` | ${meaning} |`)
  const table = ['| action | meaning |', '| --- | --- |', ...rows].join('\n')
  return withTable(readFileSync(DOCUMENT, 'utf8'), 'actions', table)
}
