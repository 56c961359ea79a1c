/**
 * Implements the command INFO, with the fields that clients need to connect and that administration pages show. Fields
 * with unknown values are omitted.
 */

import type { Binary, Reply } from '../resp/reply.ts'
import type { Session } from './session.ts'
import type { DatabaseStats } from './usage.ts'

/** The Redis version that the proxy reports. Clients use it to decide which commands they can send. */
export const REDIS_VERSION = '7.0.0'
/**
 * A plain INFO command, without arguments, may be answered from cached statistics up to this age. Clients send that
 * command whenever they connect.
 */
const AGE_MS_MAX = 1000

export async function info({ ports, account }: Session, args: readonly Binary[]): Promise<Reply> {
  const { metrics, clock, startedMs } = ports
  const asked = args.map((name) => name.toLowerCase())
  const isAll = asked.length === 0 || asked.some((name) => ['all', 'default', 'everything'].includes(name))
  const isAsked = (section: string): boolean => isAll || asked.includes(section.toLowerCase())
  const usage = ['memory', 'stats', 'keyspace'].some(isAsked) ? account?.usage : undefined
  const stats: DatabaseStats = (await usage?.read(asked.length === 0 ? AGE_MS_MAX : 0)) ?? new Map()
  const sum = (name: 'bytes' | 'hits' | 'misses' | 'evictions' | 'expirations'): number =>
    [...stats.values()].reduce((total, one) => total + one[name], 0)
  const ifKnown = (...lines: string[]): string[] => (stats.size > 0 ? lines : [])
  const seconds = Math.floor((clock.monotonicMs() - startedMs) / 1000)
  const sections = {
    Server: [
      `redis_version:${REDIS_VERSION}`,
      'server_name:ringcache',
      'redis_mode:standalone',
      'arch_bits:64',
      `uptime_in_seconds:${seconds}`,
      `uptime_in_days:${Math.floor(seconds / 86_400)}`,
    ],
    Clients: [`connected_clients:${metrics.connections}`],
    Memory: [
      ...ifKnown(`used_memory:${sum('bytes')}`, `used_memory_human:${humanBytes(sum('bytes'))}`),
      // `maxmemory` is reported as 0 (unlimited), because the proxy sets no memory limit for entries. The limits belong
      // to the nodes and regions.
      'maxmemory:0',
      'maxmemory_human:0B',
      // Report a policy that evicts keys. Libraries that must not lose keys check this field for `noeviction`, and thus
      // learn that their keys are not safe here.
      'maxmemory_policy:allkeys-lru',
    ],
    Persistence: ['loading:0'],
    Stats: [
      `total_connections_received:${metrics.accepted}`,
      `total_commands_processed:${metrics.commandCount}`,
      ...ifKnown(
        `expired_keys:${sum('expirations')}`,
        `evicted_keys:${sum('evictions')}`,
        `keyspace_hits:${sum('hits')}`,
        `keyspace_misses:${sum('misses')}`,
      ),
    ],
    Replication: ['role:master'],
    Cluster: ['cluster_enabled:0'],
    // `expires` and `avg_ttl` are always 0. Parsers expect all three fields, but nodes do not count the entries that
    // have an expiry.
    Keyspace: [...stats]
      .filter(([, { entries }]) => entries > 0)
      .map(([index, { entries }]) => `db${index}:keys=${entries},expires=0,avg_ttl=0`),
  }
  const text = Object.entries(sections)
    .filter(([name]) => isAsked(name))
    .map(([name, lines]) => [`# ${name}`, ...lines, ''].join('\r\n'))
    .join('\r\n')
  return { type: 'verbatim', text }
}

function humanBytes(bytes: number): string {
  const power = Math.floor(Math.log2(bytes) / 10)
  return power < 1 ? `${bytes}B` : `${(bytes / 1024 ** power).toFixed(2)}${'BKMGTP'[power]}`
}
