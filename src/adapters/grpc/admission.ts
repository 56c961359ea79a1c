/**
 * Decides which connections and Exchange streams a node accepts.
 *
 * One address may take all that there is, because a whole data centre may be behind it. Others still get some
 * (kernel/shares.ts). A refused connection is told why in an HTTP/2 GOAWAY, and a refused stream in an ERROR frame.
 *
 * Clients never get the last files that the process may open. Half of those are for the connections of other nodes and
 * operators, and half for the node's own files and the connections that it opens.
 */

import type { Socket } from 'node:net'
import { callerOf, Shares } from '../../kernel/shares.ts'
import type { StreamService } from '../../wire/transport.ts'

export interface AdmissionOptions {
  /** Most open Exchange streams per service, so that clients cannot crowd out other nodes. */
  readonly streamsMax: Readonly<Record<StreamService, number>>
  /** Most open Exchange streams on one connection. Default: as many as HTTP/2 announces. */
  readonly streamsPerConnectionMax?: number
  /** Most open connections. Default 4,096, or four for each stream of clients if that is more. */
  readonly connectionsMax?: number
  /** Most open files of the process. Default: no limit. */
  readonly filesMax?: number
  /** Most open connections from one address. Default: all. */
  readonly connectionsPerAddressMax?: number | undefined
}

const CONNECTIONS_MAX = 4096
const CONNECTIONS_PER_STREAM = 4
/**
 * A proxy may carry the streams of many clients on one connection, up to the number that the node announces. A gRPC client
 * holds back its calls beyond it, also the one that would release a lock. So it exceeds the sum of the node's bounds on
 * calls that wait for locks, other unary calls, and streams of Subscribe and Watch.
 */
export const STREAMS_PER_CONNECTION_MAX = 4096

const SPARE_FILES = 1024
const RAISE_FILES = 'raise the limit of open files (`ulimit -n`, or LimitNOFILE of systemd)'

/** The connections up to which clients are accepted. */
function clientFiles(filesMax: number): number {
  return filesMax - Math.min(SPARE_FILES, Math.floor(filesMax / 4))
}

/** What a node says at its start if it can't have as many clients as its configuration allows. */
export function filesWarning(streamsMax: number, filesMax: number): string | undefined {
  if (clientFiles(filesMax) >= streamsMax) return undefined
  return `this process may open ${filesMax} files, which is enough for ${clientFiles(filesMax)} of the ${streamsMax} client streams that limits.streams allows: ${RAISE_FILES} to at least ${streamsMax + SPARE_FILES}`
}

export class Admission {
  readonly #options: AdmissionOptions
  readonly #filesMax: number
  readonly #connections: Shares
  readonly #streams: Readonly<Record<StreamService, Shares>>
  readonly #streamsByConnection: Map<string, number> = new Map()

  constructor(options: AdmissionOptions) {
    const { streamsMax, connectionsMax } = options
    this.#options = options
    this.#filesMax = options.filesMax ?? Number.POSITIVE_INFINITY
    this.#connections = new Shares(
      connectionsMax ?? Math.max(CONNECTIONS_MAX, CONNECTIONS_PER_STREAM * streamsMax.cache),
    )
    this.#streams = { cache: new Shares(streamsMax.cache), cluster: new Shares(streamsMax.cluster) }
  }

  /** Open Exchange streams. */
  get streams(): number {
    return this.#streams.cache.used + this.#streams.cluster.used
  }

  /** Whether clients have more than half of the streams or files that they can get. */
  get isCrowded(): boolean {
    const { used, max } = this.#streams.cache
    return 2 * used > max || 2 * this.#connections.used > clientFiles(this.#filesMax)
  }

  /** Counts a new connection until it ends. @returns why it is refused, if it is */
  connected(socket: Socket): string | undefined {
    const caller = callerOf(`${socket.remoteAddress}:${socket.remotePort}`)
    const own = this.#connections.of(caller)
    if (own >= (this.#options.connectionsPerAddressMax ?? Number.POSITIVE_INFINITY))
      return `this node has ${own} connections from ${caller}, which is the limit: close some clients, or raise limits.connectionsPerAddress`
    if (2 * this.#connections.used >= this.#filesMax + clientFiles(this.#filesMax)) return this.#lackOfFiles()
    if (!this.#connections.take(caller))
      return `this node has ${this.#connections.used} connections, which is the limit: close some clients, or add nodes`
    socket.once('close', () => this.#connections.add(caller, -1))
    return undefined
  }

  /** @param connection `host:port` of the other end. @returns the reason for refusing another stream, if any */
  refusal(service: StreamService, connection: string): string | undefined {
    const onConnection = this.#streamsByConnection.get(connection) ?? 0
    if (onConnection >= (this.#options.streamsPerConnectionMax ?? STREAMS_PER_CONNECTION_MAX)) {
      return `this connection has ${onConnection} streams open, which is the limit: use one stream per client and lane`
    }
    if (service === 'cache' && this.#connections.used > clientFiles(this.#filesMax))
      return this.#lackOfFiles()
    const streams = this.#streams[service]
    if (streams.allows(callerOf(connection))) return undefined
    if (service === 'cluster')
      return `this node has ${streams.used} streams of other nodes open, which is the limit: list all nodes in its cluster.yaml, and restart it`
    return `this node has ${streams.used} streams open, which is the limit: close some clients, or raise limits.streams`
  }

  opened(service: StreamService, connection: string): void {
    this.#streams[service].add(callerOf(connection), 1)
    this.#streamsByConnection.set(connection, (this.#streamsByConnection.get(connection) ?? 0) + 1)
  }

  closed(service: StreamService, connection: string): void {
    this.#streams[service].add(callerOf(connection), -1)
    const left = (this.#streamsByConnection.get(connection) ?? 1) - 1
    if (left === 0) this.#streamsByConnection.delete(connection)
    else this.#streamsByConnection.set(connection, left)
  }

  #lackOfFiles(): string {
    return `this node has ${this.#connections.used} connections, and may open only ${this.#filesMax} files: close some clients, or ${RAISE_FILES}`
  }
}
