/** `connect` creates a client with the real clock, random source and network. */

import { GrpcDialer } from '../adapters/grpc/client/dialer.ts'
import { environmentToken } from '../adapters/system/environment-token.ts'
import type { TlsConnector } from '../adapters/tls/tls-connector.ts'
import { invalidArgument } from '../kernel/errors.ts'
import { refuseUnknown } from '../kernel/option-checks.ts'
import type { Cache } from './cache.ts'
import { type CacheClient, openClient, openLazyClient } from './cache-client.ts'
import type { ClientPorts } from './client-core.ts'
import { connectEmbedded } from './connect-embedded.ts'
import { CONNECT_OPTIONS, type ConnectOptions, resolveSettings } from './options/client-options.ts'
import type { EmbeddedOptions } from './options/embedded.ts'
import { resolveTls, type TlsSources } from './options/tls-options.ts'
import { loadEncryptionKeys, systemPorts } from './system-ports.ts'

/** The options of `connect` that choose between an embedded node and a remote cluster, and say when to connect. */
export interface PlaceOptions {
  /** Starts a node inside this process instead of connecting to `nodes`. It needs the package `ringcache`. */
  readonly embedded?: boolean | EmbeddedOptions
  /**
   * Returns the client at once and connects in the background, for as long as it takes. Calls wait for the cluster
   * within their `timeout`, and report what is wrong. Default false.
   */
  readonly lazy?: boolean
}

/**
 * Connects to a cluster, or starts a node inside this process.
 * @throws CacheError INVALID_ARGUMENT for an invalid option, CONFIGURATION for a wrong certificate file or missing
 * encryption keys, UNAVAILABLE when no node answers within `connectTimeout`, NOT_READY when the cluster is still
 * starting, UNKNOWN_REGION when the region does not exist.
 */
export async function connect<V = unknown>(options: ConnectOptions & PlaceOptions): Promise<Cache<V>> {
  return await connectWith(options, process.env)
}

/**
 * Connects with the given environment variables and codec. The proxy needs this, because its clients pass on stored
 * bytes unchanged, and must not use the credentials in the proxy's own environment.
 * @internal
 */
export async function connectWith<V>(
  options: ConnectOptions & PlaceOptions,
  environment: NodeJS.ProcessEnv,
  newCodec?: ClientPorts['newCodec'],
): Promise<CacheClient<V>> {
  if (typeof options !== 'object' || options === null)
    throw invalidArgument("connect needs options, such as { nodes: ['127.0.0.1:7401'] }")
  refuseUnknown(options, [...CONNECT_OPTIONS, 'embedded', 'lazy'], 'connect')
  const { embedded, lazy = false, ...rest } = options
  if (typeof lazy !== 'boolean') throw invalidArgument('lazy must be true or false')
  if (embedded !== undefined && embedded !== false)
    return connectEmbedded<V>(rest, embedded, lazy, environment, newCodec)
  const token = environmentToken(environment)
  const settings = resolveSettings({ ...(token === undefined ? {} : { auth: { token } }), ...rest })
  if (settings.nodes.length === 0) {
    throw invalidArgument(
      "connect needs the address of a node, such as { nodes: ['127.0.0.1:7401'] }, or { embedded: true }",
    )
  }
  const tlsSources = resolveTls(rest.tls, environment)
  const tls = tlsSources && (await openTls(tlsSources))
  const ports = { ...systemPorts(), dialer: new GrpcDialer(tls), newCodec }
  if (!lazy) return openClient<V>(ports, settings)
  return openLazyClient<V>(ports, settings, undefined, await loadEncryptionKeys(settings))
}

async function openTls(tlsSources: TlsSources): Promise<TlsConnector> {
  const { CertificateFiles } = await import('../adapters/tls/certificate-files.ts')
  const { TlsConnector } = await import('../adapters/tls/tls-connector.ts')
  return new TlsConnector(await CertificateFiles.open(tlsSources))
}
