/**
 * Reads the access rules, regions and groups from an earlier version of cluster.yaml. The other sections are ignored,
 * because they may refer to environment variables that no longer exist.
 */

import { parse } from 'yaml'
import { CacheError, toCacheError } from '../kernel/errors.ts'
import { checkedTextOfFile } from '../kernel/text/file-text.ts'
import type { Applied } from './apply-plan.ts'
import type { ClusterConfig } from './cluster-config.ts'
import { parseClusterConfig, readBytes } from './load.ts'

/** @throws CacheError CONFIGURATION */
export async function loadEarlierConfig(path: string, current: ClusterConfig): Promise<Applied> {
  try {
    const text = checkedTextOfFile(await readBytes(path), path)
    const { nodes, replication, groups, regions, access } = parse(text, { merge: true })
    // Add the current nodes to the earlier configuration. Region defaults depend on the number of nodes, so adding a
    // node would otherwise look like an edit of a region.
    const ids = new Set([...nodes, ...current.nodes].map(({ id }) => String(id)))
    const kept = {
      nodes: [...ids].map((id, i) => ({ id, address: `127.0.0.1:${i + 1}` })),
      replication: { ...replication, backlog: undefined },
      groups,
      regions,
      access,
      // Add a dummy `tls` section, because access rules are refused unless authentication is configured.
      tls: {},
    }
    return parseClusterConfig(JSON.stringify(kept), 'its sections')
  } catch (cause) {
    const message = `the earlier configuration ${path} cannot be used, so leave out --since: ${toCacheError(cause).message}`
    throw new CacheError('CONFIGURATION', message, { cause })
  }
}
