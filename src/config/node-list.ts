/** Replaces the nodes in the text of a cluster.yaml. */

import { parseDocument } from 'yaml'
import type { TlsConfig } from './tls.ts'

/**
 * Returns the configuration text with a new list of nodes, and lowers the replication factor if it exceeds the number
 * of nodes.
 * @param tls the TLS settings to write, with absolute paths
 */
export function withNodes(text: string, nodes: readonly object[], tls: TlsConfig | undefined): string {
  const document = parseDocument(text)
  document.set('nodes', document.createNode(nodes))
  if (tls !== undefined) document.set('tls', document.createNode(tls))
  const factor = document.getIn(['replication', 'factor'])
  if (typeof factor === 'number' && factor > nodes.length)
    document.setIn(['replication', 'factor'], nodes.length)
  return document.toString()
}
