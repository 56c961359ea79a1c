/**
 * A network with a separate TCP proxy from each client or node to each other node. Each process learns from its
 * environment which proxy leads to which node (redirect.mjs). Every node thus keeps a single address, and yet faults
 * can be injected for each pair separately. The network needs no privileges and works wherever Node.js does.
 */

import { fileURLToPath } from 'node:url'
import type { DelayTimer } from './delay-timer.ts'
import { LinkRate } from './link-rate.ts'
import type { End, Launch, Network } from './network.ts'
import { type Direction, PairProxy } from './pair-proxy.ts'

const REDIRECT = fileURLToPath(new URL('./redirect.mjs', import.meta.url))
/**
 * The maximum number of nodes. The first `NODES_MAX` ports are reserved for nodes, and the proxies use the following
 * ports.
 */
const NODES_MAX = 9

export class ProxyNetwork implements Network {
  readonly kind = 'proxy'
  readonly abilities: Network['abilities'] = { cut: true, delay: true, reset: true }
  readonly about = 'a TCP proxy between every two processes'
  readonly #firstPort: number
  readonly #timer: DelayTimer | undefined
  readonly #nodes = new Map<End, number>()
  readonly #ends = new Set<End>()
  readonly #proxies = new Map<string, PairProxy>()
  readonly #up = new Set<End>()
  #nextPort: number
  #delayMs = 0

  constructor(firstPort: number, timer?: DelayTimer) {
    this.#timer = timer
    this.#firstPort = firstPort
    this.#nextPort = firstPort + NODES_MAX
  }

  async addNode(node: End): Promise<void> {
    if (this.#nodes.size === NODES_MAX) throw new Error(`at most ${NODES_MAX} nodes`)
    this.#nodes.set(node, this.#firstPort + this.#nodes.size)
    this.#addEnd(node)
  }

  async addClient(client: End): Promise<void> {
    this.#addEnd(client)
  }

  addressOf(node: End): string {
    return `127.0.0.1:${this.#portOf(node)}`
  }

  launch(end: End, command: string, args: readonly string[]): Launch {
    // Include routes to all nodes, even to nodes that start later, because a process reads its routes only once, at
    // startup.
    const routes: Record<string, number> = {}
    for (const node of this.#nodes.keys()) {
      if (node !== end) routes[this.addressOf(node)] = this.portOfProxy(end, node)
    }
    return {
      command,
      args: ['--import', REDIRECT, ...args],
      env: { RINGCACHE_PROXY_ROUTES: JSON.stringify(routes) },
    }
  }

  /**
   * Returns the port of the proxy through which `end` reaches `node`. Programs that do not run on Node.js are not
   * redirected automatically, and must be configured with this port.
   */
  portOfProxy(end: End, node: End): number {
    return this.#proxy(end, node).port
  }

  nodeIsUp(node: End, up: boolean): void {
    if (up) this.#up.add(node)
    else this.#up.delete(node)
    for (const end of this.#ends) if (end !== node) this.#proxy(end, node).nodeIsUp(up)
  }

  async cut(from: End, to: End): Promise<void> {
    this.#change(from, to, (proxy, direction) => proxy.setCut(direction, true))
  }

  async heal(from: End, to: End): Promise<void> {
    this.#change(from, to, (proxy, direction) => {
      proxy.setDelay(direction, 0)
      proxy.setCut(direction, false)
    })
  }

  async delay(from: End, to: End, delayMs: number): Promise<void> {
    this.#change(from, to, (proxy, direction) => proxy.setDelay(direction, delayMs))
  }

  /** Delays the traffic in both directions between all endpoints, including endpoints that are added later. */
  async delayAll(delayMs: number): Promise<void> {
    this.#delayMs = delayMs
    for (const from of this.#ends)
      for (const to of this.#ends) if (from !== to) await this.delay(from, to, delayMs)
  }

  async reset(one: End, other: End): Promise<void> {
    this.#change(one, other, (proxy) => proxy.reset())
  }

  /** Limits the combined bandwidth from all other nodes to `node`. Pass undefined to remove the limit. */
  limitTo(node: End, bytesPerSecond: number | undefined): void {
    const rate = bytesPerSecond === undefined ? undefined : new LinkRate(bytesPerSecond)
    for (const other of this.#nodes.keys())
      if (other !== node) this.#change(other, node, (proxy, direction) => proxy.setRate(direction, rate))
  }

  /** Returns the number of bytes that `node` has so far received from (`to`) and sent to (`from`) all other nodes. */
  bytesOf(node: End): { readonly to: number; readonly from: number } {
    let [to, from] = [0, 0]
    for (const other of this.#nodes.keys()) {
      if (other === node) continue
      this.#change(other, node, (proxy, direction) => {
        to += proxy.bytes(direction)
      })
      this.#change(node, other, (proxy, direction) => {
        from += proxy.bytes(direction)
      })
    }
    return { to, from }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const proxy of this.#proxies.values()) proxy.close()
  }

  /**
   * Applies `change` to all traffic that `from` sends to `to`. That traffic is the forward direction of the connections
   * that `from` dialled, and the return direction of the connections that `to` dialled.
   */
  #change(from: End, to: End, change: (proxy: PairProxy, direction: Direction) => void): void {
    if (this.#nodes.has(to)) change(this.#proxy(from, to), 'forth')
    if (this.#nodes.has(from)) change(this.#proxy(to, from), 'back')
  }

  #proxy(dialler: End, node: End): PairProxy {
    const name = `${dialler} ${node}`
    let proxy = this.#proxies.get(name)
    if (proxy === undefined) {
      proxy = new PairProxy(this.#nextPort++, this.#portOf(node), this.#timer)
      for (const direction of ['forth', 'back'] as const) proxy.setDelay(direction, this.#delayMs)
      this.#proxies.set(name, proxy)
      proxy.nodeIsUp(this.#up.has(node))
    }
    return proxy
  }

  #addEnd(end: End): void {
    if (this.#ends.has(end)) throw new Error(`there are two ends ${end}`)
    this.#ends.add(end)
  }

  #portOf(node: End): number {
    const port = this.#nodes.get(node)
    if (port === undefined) throw new Error(`there is no node ${node}`)
    return port
  }
}
