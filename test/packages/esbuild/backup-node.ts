/** Runs a node until the standard input of this process is closed. */

import { CacheNode } from 'ringcache/node'

const [address = '', endpoint] = process.argv.slice(2)
const config = {
  nodes: [{ id: 'node1', address, dataDir: 'none' }],
  backup: { storage: { type: 's3', bucket: 'backups', endpoint } },
  log: { level: 'error' },
}

CacheNode.start({ config, nodeId: 'node1' }).then(
  (node) => {
    console.log('started')
    process.stdin.on('end', () => void node.close()).resume()
  },
  (error: unknown) => console.error(error),
)
