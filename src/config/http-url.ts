/** Builds the URL at which a browser reaches a node's HTTP port. */

import { isWildcard } from '../kernel/address.ts'
import type { ClusterConfig, NodeConfig } from './cluster-config.ts'

/**
 * Returns the dashboard's URL with a trailing slash, or undefined if the node has no HTTP port. If the port listens on
 * all interfaces, the URL uses the host of the node's `address`.
 */
export function dashboardUrl(
  { http, httpUrl, address }: NodeConfig,
  { tls }: ClusterConfig,
): string | undefined {
  if (http === undefined) return undefined
  if (httpUrl !== undefined) return httpUrl.replace(/\/?$/, '/')
  const reachable = isWildcard(http.host) ? address.replace(/\d+$/, String(http.port)) : http.text
  return `${tls === undefined ? 'http' : 'https'}://${reachable}/`
}
