/** A cluster.yaml in a temporary folder. */

import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { stringify } from 'yaml'

export interface Configured extends Disposable {
  readonly folder: string
  readonly addresses: readonly string[]
  /** Returns the command-line arguments that start the given node. Nodes are numbered from 1. */
  start(node: number): string[]
}

/** Writes a cluster.yaml for `count` nodes without data directories. */
export function configure(firstPort: number, count: number, more: object = {}): Configured {
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-command-'))
  const file = join(folder, 'cluster.yaml')
  const nodes = Array.from({ length: count }, (_, i) => ({
    id: `node${i + 1}`,
    address: `127.0.0.1:${firstPort + i}`,
    dataDir: 'none',
  }))
  writeFileSync(file, stringify({ nodes, replication: { partitions: 8 }, ...more }))
  return {
    folder,
    addresses: nodes.map(({ address }) => address),
    start: (node) => ['start', '--config', file, '--node', `node${node}`],
    [Symbol.dispose]: () => rmSync(folder, { recursive: true, force: true }),
  }
}
