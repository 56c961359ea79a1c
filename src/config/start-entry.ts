/** Builds the audit log entry for the start of a node, which records the security-relevant settings. */

import { createHash } from 'node:crypto'
import type { AuditEntry } from '../security/audit.ts'
import type { ClusterConfig, NodeConfig } from './cluster-config.ts'

/**
 * Returns the audit entry for a node's start. The entry includes a hash that shows whether two starts used the same
 * configuration.
 */
export function startEntry(config: ClusterConfig, { address }: NodeConfig): AuditEntry {
  const { name, nodes, insecure, tls, auth, peers, replication, memory, limits, regions, snapshots, jobs } =
    config
  // Hash only options without secrets, because a short secret could be guessed from the hash.
  const open = { name, nodes, insecure, tls, replication, memory, limits, regions, snapshots, jobs }
  const configuration = createHash('sha256').update(JSON.stringify(open)).digest('hex').slice(0, 16)
  const details = {
    address,
    insecure,
    tls: tls?.mode ?? 'none',
    clientCertificates: tls?.clients,
    auth: auth.mode,
    tokens: auth.tokens.map((token) => token.name),
    jwt: auth.jwt !== undefined,
    nodeSecret: peers.secrets.length > 0,
    configuration,
  }
  return { action: 'node.started', outcome: 'done', details }
}
