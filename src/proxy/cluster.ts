/** Connects the proxy to its cluster: opens a cache client for each login token, and creates regions. */

import type { CacheClient } from '../client/cache-client.ts'
import { connectWith } from '../client/connect.ts'
import { resolveSettings } from '../client/options/client-options.ts'
import { resolveTls } from '../client/options/tls-options.ts'
import { CacheError } from '../kernel/errors.ts'
import { DecodedHashes } from './data/decoded-hashes.ts'
import { ProxyCodec, type Value } from './data/values.ts'
import type { ProxyOptions, ProxySettings } from './options.ts'
import type { ProxyPorts } from './server/proxy-core.ts'

/**
 * The options of the proxy's cache clients. Reads always go to the primary, even if the region's default is to read
 * from replicas. A replica might not have the connection's own latest writes yet.
 */
export const CLIENT_OPTIONS = {
  name: 'ringcache proxy',
  read: 'primary',
  longKeys: 'hash',
  maxPending: 262_144,
} as const
/**
 * The default timeout of calls to the cluster. It is longer than an ordinary ringcache client's timeout, so that a call
 * outlasts a slow failover. Redis clients do not expect to have to retry.
 */
const TIMEOUT_DEFAULT = '5s'
/** The timeout of a node health check, which is shorter than the default timeout of a Kubernetes probe. */
const HEALTH_TIMEOUT_MS = 500

/**
 * Creates the functions through which the proxy accesses the cluster.
 * @param checkCluster gets the name of the connected cluster, and throws if it is the wrong cluster
 */
export function clusterPorts(
  options: ProxyOptions,
  { regions, isExposed }: ProxySettings,
  checkCluster: (name: string) => void,
): Pick<ProxyPorts, 'connect' | 'createRegion' | 'passwords' | 'isMajorityMissing'> {
  const { nodes = [], embedded, auth, timeout = TIMEOUT_DEFAULT, connectTimeout = TIMEOUT_DEFAULT } = options
  const hashes = new DecodedHashes()
  const open = async (place: Parameters<typeof connectWith>[0]): Promise<CacheClient<Value>> => {
    const client = await connectWith<Value>(
      { ...CLIENT_OPTIONS, timeout, connectTimeout, ...place },
      {},
      (form) => new ProxyCodec(form, hashes),
    )
    client.core.options.suspectsSeconds = false
    client.core.removals.repeatsFailures = false
    return client
  }
  // Validate the options now, so that invalid options fail at startup even if the proxy connects lazily.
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
    await using admin = await connectAdmin({ nodes, tls, timeout, connectTimeout, ...credentials })
    checkCluster((await admin.getStatus()).clusterName)
    if ((await admin.regions.get(name)) !== undefined) return
    await admin.regions.create(name).catch(async (error: unknown) => {
      // Ignore the error if another proxy has created the region meanwhile.
      if ((await admin.regions.get(name)) === undefined) throw error
    })
  }
  return {
    passwords: isExposed ? 'required' : 'cluster',
    async connect(token) {
      // If the Redis client has no token, connect without the proxy's TLS certificate. Otherwise the cluster would
      // grant that client the permissions of the certificate. With a token, the certificate is harmless, because the
      // token determines the identity.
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
      const { MAJORITY } = await import('../adapters/grpc/server/health.ts')
      const answers = await Promise.all(
        nodes.map((address) => checkHealth(address, HEALTH_TIMEOUT_MS, MAJORITY)),
      )
      // Conclude that the majority is missing only if a node explicitly answers "not serving". A failed check proves
      // nothing, because a load balancer in front of the nodes may not forward health checks.
      return answers.includes('not serving') && !answers.includes('serving')
    },
    createRegion: (name, token) =>
      create(name, auth ? { auth } : {}).catch((error: unknown) =>
        token === '' ? Promise.reject(error) : create(name, { auth: { token } }),
      ),
  }
}
