/** How a proxy reaches its cluster: the clients of its accounts, and the creation of regions. */

import type { CacheClient } from '../client/cache-client.ts'
import { connectWith } from '../client/connect.ts'
import { resolveSettings } from '../client/options/client-options.ts'
import { resolveTls } from '../client/options/tls-options.ts'
import { CacheError } from '../kernel/errors.ts'
import { DecodedHashes } from './data/decoded-hashes.ts'
import { ProxyCodec, type Value } from './data/values.ts'
import type { ProxyOptions, ProxySettings } from './options.ts'
import type { ProxyPorts } from './server/proxy-core.ts'

/** A region may default to reads from replicas, which would not see a connection's own writes. */
export const CLIENT_OPTIONS = {
  name: 'ringcache proxy',
  read: 'primary',
  longKeys: 'hash',
  maxPending: 262_144,
} as const
/** Longer than a client's, because Redis clients do not expect to repeat a command after a slow failover. */
const TIMEOUT_DEFAULT = '5s'
/** Shorter than the default timeout of a Kubernetes probe. */
const HEALTH_TIMEOUT_MS = 500

/** @param checkCluster throws if the cluster of this name is not the intended one */
export function clusterPorts(
  options: ProxyOptions,
  { regions, isExposed }: ProxySettings,
  checkCluster: (name: string) => void,
): Pick<ProxyPorts, 'connect' | 'createRegion' | 'passwords' | 'isMajorityMissing'> {
  const { nodes = [], embedded, auth, timeout = TIMEOUT_DEFAULT, connectTimeout = TIMEOUT_DEFAULT } = options
  const hashes = new DecodedHashes()
  const open = (place: Parameters<typeof connectWith>[0]): Promise<CacheClient<Value>> =>
    connectWith(
      { ...CLIENT_OPTIONS, timeout, connectTimeout, ...place },
      {},
      (form) => new ProxyCodec(form, hashes),
    )
  // A lazy proxy reports wrong options at once, too.
  resolveSettings({ nodes, timeout, connectTimeout, ...(auth && { auth }) })
  if (embedded) {
    const { regions: given = [], ...rest } = embedded === true ? {} : embedded
    const others = [...regions.values()].filter((name) => !given.some((one) => one.name === name))
    return {
      passwords: 'ignored',
      connect: () =>
        open({ embedded: { ...rest, regions: [...given, ...others.map((name) => ({ name }))] } }),
      createRegion: () =>
        Promise.reject(new CacheError('UNSUPPORTED', 'an embedded node has its regions from the start')),
    }
  }
  const tls = resolveTls(options.tls, process.env) ?? false
  const create = async (name: string, credentials: Pick<ProxyOptions, 'auth'>): Promise<void> => {
    const { connectAdmin } = await import('../admin/connect.ts')
    const admin = await connectAdmin({ nodes, tls, timeout, connectTimeout, ...credentials })
    try {
      checkCluster((await admin.getStatus()).clusterName)
      if ((await admin.regions.get(name)) !== undefined) return
      await admin.regions.create(name).catch(async (error: unknown) => {
        // Another proxy may have been first.
        if ((await admin.regions.get(name)) === undefined) throw error
      })
    } finally {
      await admin.close()
    }
  }
  return {
    passwords: isExposed ? 'required' : 'cluster',
    async connect(token) {
      // Beside a token, the proxy's certificate only opens the connection. Without one, it would be the caller's identity.
      const client = await open(
        token === ''
          ? { nodes, tls: tls && (tls.ca ? { ca: tls.ca } : {}) }
          : { nodes, tls, auth: { token } },
      )
      try {
        checkCluster(client.core.router.topology.clusterName)
        return client
      } catch (error) {
        await client.close()
        throw error
      }
    },
    async isMajorityMissing() {
      const { checkHealth } = await import('../adapters/grpc/health-check.ts')
      const { MAJORITY } = await import('../adapters/grpc/health.ts')
      const answers = await Promise.all(
        nodes.map((address) => checkHealth(address, HEALTH_TIMEOUT_MS, MAJORITY)),
      )
      // A load balancer in front of the nodes may not pass the question on.
      return answers.includes('not serving') && !answers.includes('serving')
    },
    createRegion: (name, token) =>
      create(name, auth ? { auth } : {}).catch((error: unknown) =>
        token === '' ? Promise.reject(error) : create(name, { auth: { token } }),
      ),
  }
}
