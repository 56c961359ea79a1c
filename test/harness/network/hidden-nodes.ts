/**
 * Runs three node processes that reach each other, while this process cannot reach the addresses that they advertise.
 * It can reach the ports on which they listen, and a TCP load balancer in front of those ports.
 */

import { connect, createServer, type Server, type Socket } from 'node:net'
import { NodeProcesses } from '../node-processes.ts'
import { PairProxy } from './pair-proxy.ts'

const COUNT = 3
const REDIRECT = new URL('redirect.mjs', import.meta.url).href

/** Uses seven ports, beginning with `firstPort`. */
export class HiddenNodes extends NodeProcesses {
  /** The addresses on which the nodes listen. */
  readonly listenAddresses: readonly string[]
  readonly balancerAddress: string
  /** The proxies on the advertised ports. They refuse connections until a test opens or cuts them. */
  readonly advertised: readonly PairProxy[]
  readonly #ports: readonly number[]
  readonly #balancer: Server
  readonly #sockets = new Set<Socket>()
  #turn = 0

  /** @param more options of cluster.yaml besides `name` and `nodes` */
  constructor(firstPort: number, more: object = {}) {
    super(firstPort, COUNT, more)
    this.#ports = this.nodes.map((_, i) => firstPort + COUNT + i)
    this.listenAddresses = this.#ports.map((port) => `127.0.0.1:${port}`)
    this.balancerAddress = `127.0.0.1:${firstPort + 2 * COUNT}`
    this.advertised = this.#ports.map((port, i) => new PairProxy(firstPort + i, port))
    this.#balancer = createServer({ noDelay: true }, (socket) => this.#balance(socket))
    this.#balancer.listen(firstPort + 2 * COUNT, '127.0.0.1')
    const nodes = this.nodes.map(({ id, address }, i) => ({ id, address, listen: this.listenAddresses[i] }))
    this.configure({ ...more, nodes })
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    this.#balancer.close()
    for (const socket of this.#sockets) socket.destroy()
    for (const proxy of this.advertised) proxy.close()
    await super[Symbol.asyncDispose]()
  }

  protected override environment(): NodeJS.ProcessEnv {
    const routes = Object.fromEntries(this.addresses.map((address, i) => [address, this.#ports[i]]))
    return { NODE_OPTIONS: `--import ${REDIRECT}`, RINGCACHE_PROXY_ROUTES: JSON.stringify(routes) }
  }

  /** Has no health checks, so a connection that is sent to a stopped node ends at once. */
  #balance(client: Socket): void {
    const node = connect({ host: '127.0.0.1', port: this.#ports[this.#turn++ % COUNT] ?? 0, noDelay: true })
    for (const [from, to] of [
      [client, node],
      [node, client],
    ] as const) {
      this.#sockets.add(from)
      from.on('error', () => to.destroy()).on('close', () => this.#sockets.delete(from))
      from.pipe(to)
    }
  }
}
