/**
 * Finds the way to each node for admin calls. The node's advertised address comes first, then a relay, and then the
 * addresses that the user has supplied. Those come last, because one of them may belong to a load balancer, whose next
 * connection leads to another node.
 */

import { CacheError } from '../kernel/errors.ts'
import type { StatusReply } from '../wire/services/admin.ts'
import type { AdminRelay } from '../wire/tunnel.ts'

export interface NodeRoute {
  readonly address: string
  /** Set if the connection goes through another node. */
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
  /** The addresses that may serve as a relay to this node, in the order in which to try them. */
  relayAddresses(node: RoutedNode): readonly string[]
  /** Closes the tunnel of a route that is no longer used. */
  release(route: NodeRoute): void
}

/** The advertised address of a node with a detour is tried again after this many calls. */
const CALLS_PER_CHECK = 10

export class NodeRoutes {
  readonly #ports: NodeRoutesPorts
  /** The routes of the nodes that were not found at their advertised address, by that address. */
  readonly #detours = new Map<string, { readonly route: NodeRoute; calls: number }>()
  readonly #searches = new Map<string, Promise<NodeRoute | undefined>>()

  constructor(ports: NodeRoutesPorts) {
    this.#ports = ports
  }

  /** Returns the route for the next call to the node. */
  next(node: RoutedNode, timeoutMs: number): NodeRoute {
    const advertised = { address: node.address }
    const detour = this.#detours.get(node.address)
    if (detour !== undefined && ++detour.calls % CALLS_PER_CHECK === 0)
      void this.#answers(node, advertised, timeoutMs).then((does) => does && this.#use(node, advertised))
    return detour?.route ?? advertised
  }

  /** Forgets the nodes that have left the cluster. */
  keep(members: readonly RoutedNode[]): void {
    for (const address of this.#detours.keys())
      if (!members.some((node) => node.address === address)) this.#detours.delete(address)
  }

  /**
   * Resolves with a route on which the node answers now, or with undefined. Concurrent searches for a node are one.
   * @param present the route that seems not to work. It gets another short try, in case only one call was slow.
   */
  search(node: RoutedNode, present: NodeRoute, timeoutMs: number): Promise<NodeRoute | undefined> {
    const search =
      this.#searches.get(node.address) ??
      this.#search(node, present, timeoutMs).finally(() => this.#searches.delete(node.address))
    this.#searches.set(node.address, search)
    return search
  }

  async #search(node: RoutedNode, present: NodeRoute, timeoutMs: number): Promise<NodeRoute | undefined> {
    const ports = this.#ports
    const shortMs = patienceMs(timeoutMs)
    if (await this.#answers(node, present, shortMs)) return present
    const advertised = { address: node.address }
    if (this.#detours.has(node.address) && (await this.#answers(node, advertised, shortMs)))
      return this.#use(node, advertised)
    for (const address of ports.relayAddresses(node)) {
      const status = await ports.status({ address }, 2 * shortMs).catch(() => undefined)
      if (status === undefined) continue
      const route = {
        ...advertised,
        relay: { address, target: { clusterId: status.clusterId, nodeId: node.nodeId } },
      }
      if (await this.#answers(node, route, timeoutMs)) return this.#use(node, route)
      ports.release(route)
    }
    const tryAt = async (address: string): Promise<NodeRoute> => {
      if (await this.#answers(node, { address }, timeoutMs)) return { address }
      throw new CacheError('UNAVAILABLE', `${address} does not lead to ${node.nodeId}`)
    }
    return Promise.any(ports.mappedAddresses().map(tryAt)).then(
      (route) => this.#use(node, route),
      () => undefined,
    )
  }

  #answers({ nodeId }: RoutedNode, route: NodeRoute, timeoutMs: number): Promise<boolean> {
    return this.#ports.status(route, timeoutMs).then(
      (status) => status.nodeId === nodeId,
      () => false,
    )
  }

  #use({ address }: RoutedNode, route: NodeRoute): NodeRoute {
    const former = this.#detours.get(address)?.route
    if (former?.relay !== undefined && keyOfRoute(former) !== keyOfRoute(route)) this.#ports.release(former)
    if (keyOfRoute(route) === address) this.#detours.delete(address)
    else this.#detours.set(address, { route, calls: 0 })
    return route
  }
}

/** Returns how long a route may be silent before others are considered. */
export function patienceMs(timeoutMs: number): number {
  return Math.min(500, timeoutMs / 5)
}

/** Identifies the connection that a route uses. */
export function keyOfRoute({ address, relay }: NodeRoute): string {
  return relay === undefined
    ? address
    : `${relay.target.nodeId} of ${relay.target.clusterId} through ${relay.address}`
}
