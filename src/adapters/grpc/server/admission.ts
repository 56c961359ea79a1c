/**
 * Decides which connections and Exchange streams a node accepts.
 *
 * One address may use up the whole limit, because an entire data centre may be behind that address. Other addresses
 * still get a small share (kernel/memory/shares.ts). The reason for a refusal is sent in an HTTP/2 GOAWAY for a connection,
 * and in an ERROR frame for a stream.
 *
 * Some of the process's file descriptors are reserved, and clients never get them. Half of the reserve is for
 * connections from other nodes and operators, and half is for the node's own files and outgoing connections.
 */

import type { Socket } from 'node:net'
import { callerOf, Shares } from '../../../kernel/memory/shares.ts'
import type { StreamService } from '../../../wire/transport.ts'

export interface AdmissionOptions {
  /**
   * The maximum number of open Exchange streams for each service. The limits are separate so that clients cannot crowd
   * out other nodes.
   */
  readonly streamsMax: Readonly<Record<StreamService, number>>
  /**
   * The maximum number of open Exchange streams on one connection. The default is the limit that the node announces in
   * its HTTP/2 settings.
   */
  readonly streamsPerConnectionMax?: number
  /**
   * The maximum number of open connections. The default is 4,096 or four times the limit on client streams, whichever
   * is greater.
   */
  readonly connectionsMax?: number
  /** The process's limit on open files. By default, there is no limit. */
  readonly filesMax?: number
  /** The maximum number of open connections from one address. By default, only the overall limit applies. */
  readonly connectionsPerAddressMax?: number | undefined
}

const CONNECTIONS_MAX = 4096
const CONNECTIONS_PER_STREAM = 4
/**
 * The HTTP/2 limit on concurrent streams per connection. A proxy may carry the streams of many clients on one
 * connection, up to this limit.
 *
 * At this limit, a gRPC client queues all further calls, even a call that would release a lock. To avoid that, the
 * limit is higher than the total number of calls that the node admits: lock requests, other unary calls, and Subscribe
 * and Watch streams.
 */
export const STREAMS_PER_CONNECTION_MAX = 4096

const SPARE_FILES = 1024
const RAISE_FILES = 'raise the limit of open files (`ulimit -n`, or LimitNOFILE of systemd)'

/**
 * Returns how many file descriptors clients may use for connections: the limit on open files, minus a reserve for the
 * node.
 */
function clientFiles(filesMax: number): number {
  return filesMax - Math.min(SPARE_FILES, Math.floor(filesMax / 4))
}

/** Returns a startup warning if the limit on open files is too low for the configured number of client streams. */
export function filesWarning(streamsMax: number, filesMax: number): string | undefined {
  if (clientFiles(filesMax) >= streamsMax) return undefined
  return `this process may open ${filesMax} files, which is enough for ${clientFiles(filesMax)} of the ${streamsMax} client streams that limits.streams allows: ${RAISE_FILES} to at least ${streamsMax + SPARE_FILES}`
}

export class Admission {
  readonly #options: AdmissionOptions
  readonly #filesMax: number
  readonly #connections: Shares
  readonly #streams: Readonly<Record<StreamService, Shares>>
  /** For how many connections each admitted one counts, by its address. */
  readonly #weights: Map<string, { count: number }> = new Map()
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

  /** The number of open Exchange streams. */
  get streams(): number {
    return this.#streams.cache.used + this.#streams.cluster.used
  }

  /** Whether clients use more than half of the streams or file descriptors that are available to them. */
  get isCrowded(): boolean {
    const { used, max } = this.#streams.cache
    return 2 * used > max || 2 * this.#connections.used > clientFiles(this.#filesMax)
  }

  /** Whether clients have used up the file descriptors that are available to them. */
  get lacksFiles(): boolean {
    return this.#connections.used > clientFiles(this.#filesMax)
  }

  /**
   * Admits a new connection, and counts it until it closes.
   * @returns the reason for refusing the connection, or undefined if it is admitted
   */
  connected(socket: Socket): string | undefined {
    const connection = `${socket.remoteAddress}:${socket.remotePort}`
    const caller = callerOf(connection)
    const own = this.#connections.of(caller)
    if (own >= (this.#options.connectionsPerAddressMax ?? Number.POSITIVE_INFINITY))
      return `this node has ${own} connections from ${caller}, which is the limit: close some clients, or raise limits.connectionsPerAddress`
    if (2 * this.#connections.used >= this.#filesMax + clientFiles(this.#filesMax)) return this.#lackOfFiles()
    if (!this.#connections.take(caller))
      return `this node has ${this.#connections.used} connections, which is the limit: close some clients, or add nodes`
    const weight = { count: 1 }
    this.#weights.set(connection, weight)
    socket.once('close', () => {
      this.#connections.add(caller, -weight.count)
      if (this.#weights.get(connection) === weight) this.#weights.delete(connection)
    })
    return undefined
  }

  /**
   * Returns the reason for refusing another stream on a connection, or undefined if the stream is allowed.
   * @param connection the peer's address, as `host:port`
   */
  refusal(service: StreamService, connection: string): string | undefined {
    const onConnection = this.#streamsByConnection.get(connection) ?? 0
    if (onConnection >= (this.#options.streamsPerConnectionMax ?? STREAMS_PER_CONNECTION_MAX)) {
      return `this connection has ${onConnection} streams open, which is the limit: use one stream per client and lane`
    }
    if (service === 'cache' && this.lacksFiles) return this.#lackOfFiles()
    const streams = this.#streams[service]
    if (streams.allows(callerOf(connection))) return undefined
    if (service === 'cluster')
      return `this node has ${streams.used} streams of other nodes open, which is the limit: list all nodes in its cluster.yaml, and restart it`
    return `this node has ${streams.used} streams open, which is the limit: close some clients, or raise limits.streams`
  }

  /** Adds `change` to the number of open streams on a connection. */
  count(service: StreamService, connection: string, change: number): void {
    this.#streams[service].add(callerOf(connection), change)
    const count = (this.#streamsByConnection.get(connection) ?? 0) + change
    if (count === 0) this.#streamsByConnection.delete(connection)
    else this.#streamsByConnection.set(connection, count)
  }

  /** Changes for how many connections an admitted one counts (see `FrameStream.countAs`). */
  countConnectionAs(connection: string, count: number): void {
    const weight = this.#weights.get(connection)
    if (weight === undefined) return
    this.#connections.add(callerOf(connection), count - weight.count)
    weight.count = count
  }

  #lackOfFiles(): string {
    return `this node has ${this.#connections.used} connections, and may open only ${this.#filesMax} files: close some clients, or ${RAISE_FILES}`
  }
}
