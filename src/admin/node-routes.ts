/**
 * Finds the way to each node for admin calls. The node's advertised address comes first, then a relay, and then the
 * addresses that the user has supplied. Those come last, because one of them may belong to a load balancer, whose next
 * connection leads to another node.
 */

import { CacheError } from '../kernel/errors.ts'
import type { StatusReply } from '../wire/admin.ts'
import type { AdminRelay } from '../wire/tunnel.ts'

export interface NodeRoute {
  readonly address: string
  /** Set if the connection goes through the node at this address. */
  readonly relay?: AdminRelay
}

export interface RoutedNode {
  readonly nodeId: string
  readonly address: string
}

export interface NodeRoutesPorts {
  status(route: NodeRoute, timeoutMs: number): Promise<StatusReply>
  /** The addresses that the user has supplied, and that no node advertises. */
  mappedAddresses(): readonly string[]
  /** The addresses that may serve as a relay to this node. */
  relayAddresses(node: RoutedNode): readonly string[]
}

/** The time within which a node must answer at its advertised address, before other ways are tried. */
export const ADVERTISED_MS = 1000
/** A relay has asked the node after half a second. The rest is for two connections with their handshakes. */
const RELAYED_MS = 3000
/** Releases up to 1.2 relay nothing, and those before 1.0 state no version. */
const WITHOUT_RELAYS = /^($|0\.|1\.[0-2]\.)/

export class NodeRoutes {
  readonly #ports: NodeRoutesPorts
  /** The way on which each node was last found, by its advertised address. */
  readonly #routes = new Map<string, NodeRoute>()
  readonly #searches = new Map<string, Promise<NodeRoute | undefined>>()

  constructor(ports: NodeRoutesPorts) {
    this.#ports = ports
  }

  known({ address }: RoutedNode): NodeRoute | undefined {
    return this.#routes.get(address)
  }

  remember({ address }: RoutedNode, route: NodeRoute): void {
    this.#routes.set(address, route)
  }

  /** Forgets the nodes that have left the cluster. */
  keep(members: readonly RoutedNode[]): void {
    for (const address of this.#routes.keys())
      if (!members.some((node) => node.address === address)) this.#routes.delete(address)
  }

  /** Resolves with a way on which the node answers now, or with undefined. Concurrent searches for a node are one. */
  search(node: RoutedNode, timeoutMs: number): Promise<NodeRoute | undefined> {
    const search =
      this.#searches.get(node.address) ??
      this.#search(node, timeoutMs).finally(() => this.#searches.delete(node.address))
    this.#searches.set(node.address, search)
    return search
  }

  async #search(node: RoutedNode, timeoutMs: number): Promise<NodeRoute | undefined> {
    const ports = this.#ports
    const tryRoute = async (route: NodeRoute, limitMs: number): Promise<NodeRoute> => {
      const { nodeId } = await ports.status(route, Math.min(timeoutMs, limitMs))
      if (nodeId !== node.nodeId) throw new CacheError('UNAVAILABLE', `${route.address} leads to ${nodeId}`)
      return route
    }
    const tryRelay = async (address: string): Promise<NodeRoute> => {
      const { clusterId, version } = await ports.status({ address }, Math.min(timeoutMs, ADVERTISED_MS))
      if (WITHOUT_RELAYS.test(version)) throw new CacheError('UNSUPPORTED', `${address} relays nothing`)
      const relay = { address, target: { clusterId, nodeId: node.nodeId } }
      return tryRoute({ address: node.address, relay }, RELAYED_MS)
    }
    const found = await tryRoute({ address: node.address }, ADVERTISED_MS)
      .catch(() => Promise.any(ports.relayAddresses(node).map(tryRelay)))
      .catch(() => Promise.any(ports.mappedAddresses().map((address) => tryRoute({ address }, timeoutMs))))
      .catch(() => undefined)
    if (found !== undefined) this.#routes.set(node.address, found)
    return found
  }
}

/** Identifies the connection that a route uses. */
export function keyOfRoute({ address, relay }: NodeRoute): string {
  return relay === undefined
    ? address
    : `${relay.target.nodeId} of ${relay.target.clusterId} through ${relay.address}`
}
