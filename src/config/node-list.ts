/** Replaces the nodes in the text of a cluster.yaml. */

import { parseDocument } from 'yaml'
import type { TlsConfig } from './tls.ts'

/** Lowers the replication factor if there are too few nodes for it. @param tls with absolute paths */
export function withNodes(text: string, nodes: readonly object[], tls: TlsConfig | undefined): string {
  const document = parseDocument(text)
  document.set('nodes', document.createNode(nodes))
  if (tls !== undefined) document.set('tls', document.createNode(tls))
  const factor = document.getIn(['replication', 'factor'])
  if (typeof factor === 'number' && factor > nodes.length)
    document.setIn(['replication', 'factor'], nodes.length)
  return document.toString()
}
