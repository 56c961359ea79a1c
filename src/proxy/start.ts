/** Starts a proxy that uses the real clock and network. */

import { HttpPort } from '../adapters/http/http-port.ts'
import { discardPages } from '../adapters/process/native-memory.ts'
import { systemClock } from '../adapters/system/clock.ts'
import { systemRandom } from '../adapters/system/random.ts'
import { systemScheduler } from '../adapters/system/scheduler.ts'
import { CertificateFiles } from '../adapters/tls/certificate-files.ts'
import type { Address } from '../kernel/address.ts'
import { CacheError, toCacheError } from '../kernel/errors.ts'
import { every } from '../kernel/scheduler.ts'
import { escapeControlCharacters } from '../kernel/text/one-line.ts'
import { prometheusText } from '../observability/exposition.ts'
import type { HttpReply, HttpRequest } from '../wire/services/http.ts'
import { clusterPorts } from './cluster.ts'
import { Interpreter } from './lua/interpreter.ts'
import { type ProxyOptions, resolveProxy } from './options.ts'
import { Listener } from './server/listener.ts'
import { ProxyCore } from './server/proxy-core.ts'

/** A running proxy. It keeps the process alive until it is closed. */
export interface RedisProxy extends AsyncDisposable {
  /** The URL to which Redis clients connect, such as `redis://127.0.0.1:6379`. */
  readonly url: string
  /** The port on which the proxy listens. */
  readonly port: number
  /** Spends at most 10 s on answering the commands that have already arrived, and then closes all connections. */
  close(): Promise<void>
}

const CERTIFICATE_CHECK_MS = 5000

/**
 * Starts a server that speaks the Redis protocol and keeps its data in ringcache.
 * @throws CacheError INVALID_ARGUMENT for an invalid option, CONFIGURATION for an address that is in use or would not
 * be protected, and the errors of `connect`.
 */
export function startProxy(options: ProxyOptions): Promise<RedisProxy> {
  return startCheckedProxy(options, () => {})
}

/**
 * Starts a proxy like `startProxy`, and also verifies which cluster it connects to.
 * @param checkCluster receives the cluster's name, and throws if that is not the intended cluster
 */
export async function startCheckedProxy(
  options: ProxyOptions,
  checkCluster: (name: string) => void,
): Promise<RedisProxy> {
  const settings = resolveProxy(options)
  const { listen, listenTls, http, regions } = settings
  const certificates = listenTls && (await CertificateFiles.open(listenTls))
  const core = new ProxyCore({
    ...clusterPorts(options, settings, checkCluster),
    clock: systemClock,
    scheduler: systemScheduler,
    random: systemRandom,
    regions,
    loadLua: Interpreter.load,
    discardPages,
    warn:
      options.onWarning ??
      ((message) => process.stderr.write(`ringcache proxy: WARNING: ${escapeControlCharacters(message)}\n`)),
  })
  const listener = new Listener(certificates, (socket) =>
    core.accept(socket, textOf({ host: socket.remoteAddress ?? 'unknown', port: socket.remotePort ?? 0 })),
  )
  const httpPort = new HttpPort({
    answer: (request) => answerHttp(core, request),
    refused: (_, { message }) => core.warn(message),
  })
  const renewal =
    certificates && every(systemScheduler, CERTIFICATE_CHECK_MS, () => void renew(certificates, core))
  let closed: Promise<void> | undefined
  const close = (): Promise<void> => {
    renewal?.cancel()
    closed ??= listener.close(() => core.close()).then(() => httpPort.close())
    return closed
  }
  try {
    await core.loadLua()
    if (options.lazy && !options.embedded)
      core.contact().catch((error: unknown) => core.warn(toCacheError(error).message))
    else await core.contact()
    const port = await listener
      .listen(listen)
      .catch((error: unknown) => cannotListen(listen, 'listen', error))
    if (http !== undefined)
      await httpPort
        .listen({ ...http, text: textOf(http) })
        .catch((error: Error) => cannotListen(http, 'http', error.cause))
    return {
      url: `${certificates ? 'rediss' : 'redis'}://${textOf({ ...listen, port })}`,
      port,
      close,
      [Symbol.asyncDispose]: close,
    }
  } catch (error) {
    await close()
    throw error
  }
}

async function renew(certificates: CertificateFiles, core: ProxyCore): Promise<void> {
  await certificates.refresh()
  if (certificates.problem !== undefined)
    core.warn(`the former certificate stays in use: ${certificates.problem.message}`)
}

async function answerHttp(core: ProxyCore, { target }: HttpRequest): Promise<HttpReply> {
  const type = 'text/plain; charset=utf-8'
  switch (target.split('?')[0]) {
    case '/metrics':
      return { type: 'text/plain; version=0.0.4; charset=utf-8', body: prometheusText(core.metrics()) }
    case '/healthz':
      return { type, body: 'ok\n' }
    case '/readyz':
      if (await core.isReady()) return { type, body: 'ok\n' }
      return {
        status: 503,
        type,
        body: 'the proxy is stopping, or the cluster is unreachable or has no majority\n',
      }
    default:
      return { status: 404, type, body: 'this port has /metrics, /healthz and /readyz\n' }
  }
}

function cannotListen(address: Address, option: string, cause: unknown): never {
  const why = Object(cause).code === 'EADDRINUSE' ? 'another program uses that port' : String(cause)
  throw new CacheError(
    'CONFIGURATION',
    `the proxy cannot listen on ${textOf(address)} (${why}): choose another address with --${option}, or the option of that name`,
    { cause },
  )
}

function textOf({ host, port }: Address): string {
  return `${host.includes(':') ? `[${host}]` : host}:${port}`
}
