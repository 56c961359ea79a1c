/** Lists all compared systems ("peers") by name, and starts the servers that they need. */

import { otherBuild } from './build.ts'
import { ioredisCluster, ioredisSingle } from './clients/ioredis.ts'
import { ioredisWaitBatch, ioredisWaitEach } from './clients/ioredis-wait.ts'
import { memjs } from './clients/memjs.ts'
import { nodeRedisCluster } from './clients/node-redis.ts'
import {
  ringcache,
  ringcacheBuild,
  ringcacheNear,
  ringcacheNearCoherent,
  ringcacheTracked,
} from './clients/ringcache.ts'
import { valkeyGlideCluster } from './clients/valkey-glide.ts'
import type { Peer, PeerName, ServerKind, Servers } from './peer.ts'
import { startMemcached } from './servers/memcached.ts'
import { startRedis } from './servers/redis.ts'
import { type RingcacheSettings, startRingcache } from './servers/ringcache.ts'

export const PEERS: Readonly<Record<PeerName, Peer>> = {
  ringcache,
  'ioredis-cluster': ioredisCluster,
  'node-redis-cluster': nodeRedisCluster,
  'valkey-glide-cluster': valkeyGlideCluster,
  'ioredis-cluster-wait1': ioredisWaitEach,
  'ioredis-cluster-wait-batch': ioredisWaitBatch,
  'ioredis-single': ioredisSingle,
  memjs,
  'ringcache-build': ringcacheBuild,
  'ringcache-near': ringcacheNear,
  'ringcache-near-coherent': ringcacheNearCoherent,
  'ringcache-tracked': ringcacheTracked,
}

/**
 * The first port of each kind of server, as an offset from `portBase`. Each Redis Cluster node also uses its port plus
 * 50, for the cluster bus.
 */
const PORT_OFFSET: Readonly<Record<ServerKind, number>> = {
  ringcache: 0,
  'redis-cluster': 10,
  'redis-cluster-replicas': 20,
  'redis-single': 30,
  memcached: 40,
  'ringcache-build': 5,
  'ringcache-coherent': 45,
}

/** Number of ports from `portBase` that a run may use. */
export const PORTS_USED = 100

/** The program that must be in the PATH for each kind of server. */
export const SERVER_PROGRAM: Readonly<Record<ServerKind, string | undefined>> = {
  ringcache: undefined,
  'redis-cluster': 'redis-server',
  'redis-cluster-replicas': 'redis-server',
  'redis-single': 'redis-server',
  memcached: 'memcached',
  'ringcache-build': undefined,
  'ringcache-coherent': undefined,
}

export function startServers(
  kind: ServerKind,
  portBase: number,
  settings: RingcacheSettings = {},
): Promise<Servers> {
  const port = portBase + PORT_OFFSET[kind]
  switch (kind) {
    case 'ringcache':
      return startRingcache(port, settings)
    case 'ringcache-coherent':
      return startRingcache(port, { ...settings, isCoherent: true })
    case 'ringcache-build':
      return startRingcache(port, settings, otherBuild())
    case 'memcached':
      return startMemcached(port)
    default:
      return startRedis(kind, port)
  }
}
