/** The options of `startProxy`, and their validation. */

import type { ConnectOptions } from '../client/options/client-options.ts'
import type { EmbeddedOptions } from '../client/options/embedded.ts'
import { resolveTls, type TlsOptions, type TlsSources } from '../client/options/tls-options.ts'
import { type Address, isLoopback, parseAddress } from '../kernel/address.ts'
import { CacheError, invalidArgument } from '../kernel/errors.ts'
import { isName, NAME_ALLOWED } from '../kernel/ids.ts'
import { checkAwaited, checkType, refuseUnknown } from '../kernel/option-checks.ts'
import { type Duration, parseBytes } from '../kernel/units.ts'
import { DATABASE_COUNT } from './limits.ts'

/**
 * The options of `startProxy`. `nodes`, `tls` and `connectTimeout` mean the same as for `connect`. The proxy uses
 * `auth` only to create regions. Each Redis connection is authorized by the token that it sends as its password.
 */
export interface ProxyOptions extends Pick<ConnectOptions, 'nodes' | 'tls' | 'auth' | 'connectTimeout'> {
  /**
   * Keeps the entries in this process instead of in a cluster, so they are lost when the process exits. `memory` must
   * be at least 64 MiB.
   */
  readonly embedded?: boolean | Pick<EmbeddedOptions, 'memory' | 'regions'>
  /** Starts the proxy even if the cluster is unreachable. Commands fail until the cluster is reached. Default false. */
  readonly lazy?: boolean
  /** Time limit of each call to the cluster, including the wait for a failover. Default 5 s, at most 30 s. */
  readonly timeout?: Duration
  /**
   * The address on which the proxy listens for Redis clients. Port 0 lets the operating system choose a port. Default
   * `127.0.0.1:6379`.
   */
  readonly listen?: string
  /** The proxy's certificate and private key. If this is set, Redis clients must use TLS. Default: no TLS. */
  readonly listenTls?: Required<Pick<TlsOptions, 'cert' | 'key'>>
  /** Allows a `listen` address that other machines can reach, even without TLS or without passwords. Default false. */
  readonly insecure?: boolean
  /**
   * Maps Redis database numbers to region names, such as `{ 0: 'default' }`. Default: `redis-0` to `redis-15`. FLUSHDB
   * clears the database's whole region.
   */
  readonly databases?: Readonly<Record<number, string>>
  /**
   * The address on which to serve `/metrics`, `/healthz` and `/readyz` over HTTP, without authentication. By default,
   * no HTTP port is opened.
   */
  readonly http?: string
  /** Receives the warnings that are meant for an operator. By default, they are written to standard error. */
  readonly onWarning?: (message: string) => void
}

export interface ProxySettings {
  readonly listen: Address
  readonly listenTls: TlsSources | undefined
  readonly http: Address | undefined
  /** Whether every connection needs a password, even if the cluster admits clients without one. */
  readonly isExposed: boolean
  readonly regions: ReadonlyMap<number, string>
}

export const LISTEN_DEFAULT = '127.0.0.1:6379'
/**
 * The minimum memory for a node that is embedded in the proxy. A smaller node would not have enough free memory for
 * atomic writes once its cache is full.
 */
const MEMORY_BYTES_MIN = 64 * 1024 * 1024

const OPTIONS: readonly (keyof ProxyOptions)[] = [
  'nodes',
  'tls',
  'auth',
  'connectTimeout',
  'embedded',
  'lazy',
  'timeout',
  'listen',
  'listenTls',
  'insecure',
  'databases',
  'http',
  'onWarning',
]

/** Validates the options and fills in the defaults. @throws CacheError INVALID_ARGUMENT, CONFIGURATION */
export function resolveProxy(options: ProxyOptions): ProxySettings {
  if (!options?.embedded === !options?.nodes?.length)
    throw invalidArgument("startProxy needs either { nodes: ['127.0.0.1:7401'] } or { embedded: true }")
  refuseUnknown(options, OPTIONS, 'startProxy')
  checkAwaited(options)
  const { embedded, lazy = false, insecure = false, listen = LISTEN_DEFAULT, http, onWarning } = options
  checkType(lazy, 'lazy', 'boolean')
  checkType(insecure, 'insecure', 'boolean')
  checkType(listen, 'listen', 'string')
  if (onWarning !== undefined) checkType(onWarning, 'onWarning', 'function')
  if (typeof embedded === 'object') {
    refuseUnknown(embedded, ['memory', 'regions'], 'embedded')
    if (parseBytes(embedded.memory ?? MEMORY_BYTES_MIN, 'memory') < MEMORY_BYTES_MIN)
      throw invalidArgument('an embedded proxy needs at least 64mb of memory')
  }
  if (embedded && (options.auth ?? options.tls))
    throw invalidArgument(
      'auth and tls are for a cluster: an embedded proxy has none, and checks no passwords',
    )
  const listenTls = options.listenTls && resolveTls(options.listenTls, {})
  if (listenTls && (!listenTls.cert || !listenTls.key || listenTls.ca))
    throw invalidArgument('listenTls takes a certificate and its key: { cert, key }')
  const address = listen.endsWith(':0')
    ? { ...addressOf(`${listen}1`, 'listen'), port: 0 }
    : addressOf(listen, 'listen')
  const isExposed = !isLoopback(address.host) && !insecure
  if (isExposed && (!listenTls || embedded))
    throw new CacheError(
      'CONFIGURATION',
      `other machines could reach the proxy at ${listen}, so it needs TLS (--cert and --key, or listenTls) and a cluster with tokens. Listen on 127.0.0.1 instead, or pass --insecure (insecure: true) if you trust the whole network`,
    )
  return {
    listen: address,
    listenTls,
    http: http === undefined ? undefined : addressOf(String(http), 'http'),
    isExposed,
    regions: regionsOf(options.databases),
  }
}

export function regionsOf(databases: ProxyOptions['databases'] = {}): Map<number, string> {
  const regions = new Map(Array.from({ length: DATABASE_COUNT }, (_, index) => [index, `redis-${index}`]))
  if (typeof databases !== 'object' || databases === null || databases instanceof Map)
    throw invalidArgument("databases must be an object, such as { 0: 'default' }")
  for (const [index, region] of Object.entries(databases)) {
    if (!/^\d{1,4}$/.test(index) || typeof region !== 'string' || !isName(region))
      throw invalidArgument(
        `database ${JSON.stringify(index)} needs a number up to 9999, and a region whose name has ${NAME_ALLOWED}`,
      )
    regions.set(Number(index), region)
  }
  if (new Set(regions.values()).size < regions.size)
    throw invalidArgument(
      'two databases would share a region, and FLUSHDB would clear both: give each its own',
    )
  return regions
}

function addressOf(text: string, name: string): Address {
  const address = parseAddress(text)
  if (address === undefined)
    throw invalidArgument(`${name} is ${JSON.stringify(text)}; give host:port, such as ${LISTEN_DEFAULT}`)
  return address
}
