/**
 * Derives a configuration with a different number of nodes. The derived nodes do not share data directories with the
 * original nodes.
 */

import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import type { ClusterConfig } from '../../config/cluster-config.ts'
import { withNodes } from '../../config/node-list.ts'
import { CacheError } from '../../kernel/errors.ts'
import { textOfFile } from '../../kernel/text/file-text.ts'
import type { Home } from './node-process.ts'

/**
 * Writes the derived configuration. The nodes get consecutive ports, starting from the ports of the first configured
 * node.
 * @returns the path of the new file
 */
export function writeResized(file: string, config: ClusterConfig, home: Home, count: number): string {
  const known = config.nodes
  const [first] = known
  if (first === undefined || Math.max(first.port, first.http?.port ?? 0) + count - 1 > 65_535)
    throw new CacheError('CONFIGURATION', `the ports of ${count} nodes do not fit below 65536`)
  const freshIds = Array.from(
    { length: count + known.length },
    (_, i) => `node${known.length + i + 1}`,
  ).filter((id) => known.every((node) => node.id !== id))
  const nodes = Array.from({ length: count }, (_, i) => {
    const id = known[i]?.id ?? freshIds[i - known.length]
    const shifted = (address: string): string => address.replace(/\d+$/, (port) => `${Number(port) + i}`)
    return {
      id,
      address: shifted(first.address),
      ...(first.listen && { listen: shifted(first.listen.text) }),
      ...(first.http && { http: shifted(first.http.text) }),
      zone: known[i]?.zone ?? `zone${i + 1}`,
      dataDir: join(home.base, 'data', `${count}-nodes`, `${id}`),
    }
  })
  const text = withNodes(textOfFile(readFileSync(file)), nodes, config.tls)
  const resized = join(home.folder, `${count}-nodes.yaml`)
  mkdirSync(home.folder, { recursive: true })
  writeFileSync(resized, `# Derived from ${basename(file)} for ${count} nodes.\n${text}`)
  return resized
}
