/** `ringcache/node`: runs a cluster node inside your own program. */

export { CacheNode, type CacheNodeOptions } from './cache-node.ts'
export type { NodeStatus, PeerStatus } from './node-status.ts'
