/** Creates an admin client that uses the real clock and network. */

import { AdminChannel } from '../adapters/grpc/admin-channel.ts'
import { loadAdminService } from '../adapters/grpc/proto.ts'
import { systemClock } from '../adapters/system/clock.ts'
import { environmentToken } from '../adapters/system/environment-token.ts'
import { systemRandom } from '../adapters/system/random.ts'
import { systemScheduler } from '../adapters/system/scheduler.ts'
import { CertificateFiles } from '../adapters/tls/certificate-files.ts'
import { TlsConnector } from '../adapters/tls/tls-connector.ts'
import { type ConnectOptions, resolveSettings } from '../client/options/client-options.ts'
import { resolveTls } from '../client/options/tls-options.ts'
import { invalidArgument, toCacheError } from '../kernel/errors.ts'
import { refuseUnknown } from '../kernel/option-checks.ts'
import { sleep } from '../kernel/timing/sleep.ts'
import type { Duration } from '../kernel/units.ts'
import { Admin } from './admin.ts'
import { AdminTokens } from './admin-tokens.ts'
import { EveryNode } from './every-node.ts'

/**
 * The options of `connectAdmin`. `nodes`, `tls`, `auth` and `connectTimeout` have the same meanings and defaults as in
 * `connect`.
 */
export interface AdminOptions extends Pick<ConnectOptions, 'nodes' | 'tls' | 'auth' | 'connectTimeout'> {
  /** How long to wait for each answer of a node. Default 5 s, at most 30 s. */
  readonly timeout?: Duration
}

const TIMEOUT_MS = 5_000
/**
 * The minimum timeout for each node address that `connectAdmin` tries. The time is enough for the TCP and TLS
 * handshakes and one call over a slow link.
 */
const SHARE_MS_MIN = 1000
const RETRY_MS = 200

/**
 * Connects to a cluster for administration. One reachable node is enough; the client discovers the others.
 * @throws CacheError INVALID_ARGUMENT for an invalid option, CONFIGURATION for a wrong certificate file, UNAVAILABLE or
 * TIMEOUT when no node answers within `connectTimeout`, UNAUTHENTICATED, PERMISSION_DENIED without the permission
 * `monitor`.
 */
export async function connectAdmin(options: AdminOptions): Promise<Admin> {
  if (!options?.nodes?.length)
    throw invalidArgument("connectAdmin needs the address of a node, such as { nodes: ['127.0.0.1:7401'] }")
  refuseUnknown(options, ['nodes', 'tls', 'auth', 'timeout', 'connectTimeout'], 'connectAdmin')
  const token = environmentToken(process.env)
  const settings = resolveSettings({
    ...options,
    timeout: options.timeout ?? TIMEOUT_MS,
    ...(options.auth === undefined && token !== undefined ? { auth: { token } } : {}),
  })
  const sources = resolveTls(options.tls, process.env)
  const tls = sources && new TlsConnector(await CertificateFiles.open(sources))
  const definition = loadAdminService()
  const ports = { clock: systemClock, scheduler: systemScheduler }
  const tokens = new AdminTokens(settings.token, { ...ports, random: systemRandom })
  const nodes = new EveryNode(
    (address, ...route) =>
      tokens.renewing(new AdminChannel(address, definition, tls, () => tokens.current(), ...route)),
    settings.nodes,
    settings.timeoutMs,
    systemScheduler,
  )
  const admin = new Admin({ ...ports, nodes }, () => tokens.close())
  const endMs = systemClock.monotonicMs() + settings.connectTimeoutMs
  for (;;) {
    // Split the connect timeout among the nodes, so that a hanging node leaves time to try the other nodes.
    const evenMs = Math.max(SHARE_MS_MIN, settings.connectTimeoutMs / settings.nodes.length)
    const shareMs = Math.min(settings.timeoutMs, settings.connectTimeoutMs, evenMs)
    try {
      await nodes.list(shareMs)
      return admin
    } catch (error) {
      const { code } = toCacheError(error)
      if ((code !== 'UNAVAILABLE' && code !== 'TIMEOUT') || systemClock.monotonicMs() + RETRY_MS >= endMs) {
        await admin.close()
        throw error
      }
    }
    await sleep(systemScheduler, RETRY_MS)
  }
}
