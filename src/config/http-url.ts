/** Where a browser finds the HTTP port of a node. */

import { isWildcard } from '../kernel/address.ts'
import type { ClusterConfig, NodeConfig } from './cluster-config.ts'

/** Ends with a slash. Undefined without an HTTP port. A node that listens on all interfaces is found by its `address`. */
export function dashboardUrl(
  { http, httpUrl, address }: NodeConfig,
  { tls }: ClusterConfig,
): string | undefined {
  if (http === undefined) return undefined
  if (httpUrl !== undefined) return httpUrl.replace(/\/?$/, '/')
  const reachable = isWildcard(http.host) ? address.replace(/\d+$/, String(http.port)) : http.text
  return `${tls === undefined ? 'http' : 'https'}://${reachable}/`
}
