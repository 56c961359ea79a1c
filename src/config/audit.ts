/** The `audit` section of cluster.yaml, which sets the location and the size limits of the audit log. */

import { join } from 'node:path'
import { type AuthSection, needsTokens } from './auth.ts'
import { flag, folder, size, wholeNumber } from './kinds.ts'
import { inherited, option, optional, type Schema, section } from './option.ts'
import type { TlsSection } from './tls.ts'

export interface AuditOptions {
  enabled?: boolean | undefined
  folder?: string | undefined
  size: number
  files: number
}

/** The sections of cluster.yaml that determine whether the audit log is enabled. */
interface ProtectedFile {
  readonly audit?: AuditOptions | undefined
  readonly auth: AuthSection
  readonly tls?: TlsSection | undefined
}

export interface AuditConfig {
  /** The parent folder of the nodes' audit folders. If the field is undefined, each node uses its data directory. */
  readonly folder?: string
  readonly fileBytes: number
  readonly files: number
}

const FILE_BYTES = 10 * 1024 * 1024
const FILES = 10

export const auditSchema: Schema<AuditOptions | undefined> = optional(
  section(
    {
      enabled: inherited(flag, {
        description:
          'Whether each node writes an audit log of security events and administrative actions. `audit: false` is short for `audit: { enabled: false }`.',
        otherwise:
          'true if there is an `audit` section, or if clients or nodes need credentials (`auth`, `tls.clients`)',
      }),
      folder: inherited(folder, {
        description: 'The folder for audit logs. Each node uses a subfolder named after its id.',
        otherwise: "the `audit` folder in the node's data directory",
      }),
      size: option(size('1mb', '1gb'), {
        description: 'The size at which the node starts a new log file.',
        default: '10mb',
      }),
      files: option(wholeNumber(2, 10_000), {
        description: 'The number of log files to keep. The node removes the oldest file when there are more.',
        default: FILES,
      }),
    },
    { short: 'enabled' },
  ),
)

/** @returns the audit settings, or undefined if the audit log is disabled */
export function auditOf(file: ProtectedFile): AuditConfig | undefined {
  if (file.audit === undefined) return isProtected(file) ? { fileBytes: FILE_BYTES, files: FILES } : undefined
  const { enabled = true, folder, size: fileBytes, files } = file.audit
  if (!enabled) return undefined
  return { fileBytes, files, ...(folder === undefined ? {} : { folder }) }
}

/**
 * Returns whether authentication is configured for clients or nodes, even if it is still optional during a migration.
 */
function isProtected({ auth, tls }: ProtectedFile): boolean {
  return needsTokens(auth) || auth.secret !== undefined || (tls !== undefined && tls.clients !== 'optional')
}

/** Returns a node's audit folder, or undefined if no folder is configured and the node keeps nothing on disk. */
export function auditFolderOf(
  { folder }: AuditConfig,
  { id, dataDir }: { readonly id: string; readonly dataDir: string | undefined },
): string | undefined {
  if (folder !== undefined) return join(folder, id)
  return dataDir === undefined ? undefined : join(dataDir, 'audit')
}
