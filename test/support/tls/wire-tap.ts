/**
 * Records the traffic between the sockets of this process. Connections to the chosen ports go through a TCP proxy that
 * keeps every byte of both directions.
 */

import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Server, Socket } from 'node:net'

type ConnectOptions = { port?: number; host?: string; isOfTap?: true }

const HOST = '127.0.0.1'

export class WireTap implements AsyncDisposable {
  /** The bytes of each connection, in the order of their arrival. */
  readonly connections: Buffer[][] = []
  readonly #servers: Server[] = []
  readonly #sockets = new Set<Socket>()
  readonly #original = Socket.prototype.connect

  static async open(ports: readonly number[]): Promise<WireTap> {
    const tap = new WireTap()
    const routes = new Map<number, number>()
    for (const port of ports) routes.set(port, await tap.#proxy(port))
    const original = tap.#original
    Socket.prototype.connect = function tapped(this: Socket, ...args: unknown[]): Socket {
      // net.connect() passes its arguments on as one array.
      const [first] = args
      const options = (Array.isArray(first) ? first[0] : first) as ConnectOptions
      const route = options.isOfTap === true ? undefined : routes.get(options.port ?? 0)
      if (route !== undefined) options.port = route
      return Reflect.apply(original, this, args) as Socket
    } as typeof original
    return tap
  }

  /** Returns the number of connections that carried `text` unencrypted. */
  count(text: string): number {
    return this.connections.filter((chunks) => Buffer.concat(chunks).includes(text)).length
  }

  async [Symbol.asyncDispose](): Promise<void> {
    Socket.prototype.connect = this.#original
    for (const socket of this.#sockets) socket.destroy()
    await Promise.all(this.#servers.map((server) => once(server.close(), 'close')))
  }

  async #proxy(port: number): Promise<number> {
    const server = createServer({ noDelay: true }, (near) => {
      const chunks: Buffer[] = []
      this.connections.push(chunks)
      const options: ConnectOptions & { noDelay: true } = { host: HOST, port, isOfTap: true, noDelay: true }
      const far = connect(options as { host: string; port: number })
      for (const [from, to] of [
        [near, far],
        [far, near],
      ] as const) {
        this.#sockets.add(from)
        from.on('data', (chunk: Buffer) => chunks.push(chunk))
        from.on('error', () => {})
        from.on('close', () => {
          this.#sockets.delete(from)
          to.destroy()
        })
        from.pipe(to)
      }
    })
    this.#servers.push(server.listen(0, HOST))
    await once(server, 'listening')
    return (server.address() as AddressInfo).port
  }
}
