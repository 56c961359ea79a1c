/**
 * The links of one client by address, and the choice of a link for each node.
 *
 * A node may be reached at the address that it advertises, or at one that the client was given: another name, a port
 * mapping, a proxy, a load balancer. Only the node's answer tells who is behind a given address. So while a node is not
 * connected, all addresses that may lead to it are tried, and the first link on which it answers is used.
 *
 * An advertised address may also lead to another node, as while a DNS cache is outdated. Its owner then gets a second
 * link to that address, on which no other node may answer.
 *
 * Invariants: a node keeps its link for as long as it answers there. While all nodes answer without a relay, each has
 * exactly one link.
 */

import { CacheError } from '../../kernel/errors.ts'
import { isUp, type NodeRecord, type Topology } from '../../topology/topology.ts'
import type { NodeLink } from './node-link.ts'

const RECOVERY_ADVICE = 'run `ringcache cluster recover --accept-loss` to go on without'

export class LinkTable {
  /** The addresses that the application named. */
  seedAddresses: readonly string[] = []
  /** The link for each node, in the order of the topology's nodes. It is undefined for a removed node. */
  byNodeIndex: readonly (NodeLink | undefined)[] = []
  readonly #create: (address: string, requiredNodeId?: string) => NodeLink
  /** The links by their address, which is preceded by the id of the required node if the link has one. */
  readonly #byAddress = new Map<string, NodeLink>()

  constructor(create: (address: string, requiredNodeId?: string) => NodeLink) {
    this.#create = create
  }

  get all(): NodeLink[] {
    return [...this.#byAddress.values()]
  }

  /**
   * Whether an unassigned link is still making its first attempt, and so may yet reach a node that is not connected.
   */
  get isExploring(): boolean {
    const isOnFirstAttempt = (link: NodeLink): boolean =>
      link.incarnation === '' && link.operations.lastError === undefined
    return this.all.some((link) => isOnFirstAttempt(link) && !this.byNodeIndex.includes(link))
  }

  getOrCreate(address: string, requiredNodeId?: string): NodeLink {
    const key = keyOf({ address, requiredNodeId })
    const link = this.#byAddress.get(key) ?? this.#create(address, requiredNodeId)
    this.#byAddress.set(key, link)
    return link
  }

  /** Chooses a link for each node. @returns whether the link of any node has changed */
  assign(nodes: readonly NodeRecord[]): boolean {
    const formerLinks = this.byNodeIndex
    const assignedLinks = formerLinks.filter((link) => link !== undefined)
    const candidates = [...assignedLinks, ...this.all].filter(({ isBalanced }) => !isBalanced)
    const givenLinks = assignedLinks.filter(
      ({ address, isBalanced }) => !isBalanced && this.seedAddresses.includes(address),
    )
    this.byNodeIndex = nodes.map((node, i) => {
      const { nodeId, state } = node
      if (state === 'gone') return undefined
      const formerLink = formerLinks[i]
      // An idle link to a node that has fallen silent is likely to be cut as well, so the tunnel gets its chance first.
      const isEvading =
        formerLink?.operations.route.isEvading === true &&
        formerLink.name === nodeId &&
        formerLink.connectedNodeId === undefined
      const link =
        (formerLink?.connectedNodeId === nodeId || isEvading ? formerLink : undefined) ??
        candidates.find(({ connectedNodeId }) => connectedNodeId === nodeId) ??
        givenLinks.find(({ name }) => name === nodeId) ??
        this.#advertisedLink(node)
      link.name = link.connectedNodeId ?? nodeId
      return link
    })
    return this.byNodeIndex.some((link, i) => link !== formerLinks[i])
  }

  /**
   * Looks for nodes that are up but not connected, or connected only through a relay, by opening links to their
   * advertised addresses and to the seed addresses. Closes every link that is neither assigned to a node nor needed for
   * this search. A client behind a load balancer thus keeps one link on which it can ask for relays.
   */
  explore(nodes: readonly NodeRecord[]): void {
    const unconnectedNodes = nodes.filter(({ nodeId, state }, i) => {
      const link = this.byNodeIndex[i]
      const isRelayed = link?.operations.route.relayAddress !== undefined
      return isUp(state) && (link?.connectedNodeId !== nodeId || isRelayed)
    })
    // If all nodes are listed as failed, a seed address may be the only way to learn that they have returned.
    const needsSeeds = unconnectedNodes.length > 0 || !nodes.some(({ state }) => isUp(state))
    const toTry = [
      ...(needsSeeds ? this.seedAddresses : []).map((address) => ({
        address,
        requiredNodeId: undefined,
      })),
      ...unconnectedNodes.map((node) => ({
        address: node.address,
        requiredNodeId: this.#isTaken(node) ? node.nodeId : undefined,
      })),
    ]
    const keysToTry = toTry.map(keyOf)
    for (const link of this.all) {
      if (this.byNodeIndex.includes(link) || keysToTry.includes(keyOf(link))) continue
      this.#byAddress.delete(keyOf(link))
      link.close(new CacheError('UNAVAILABLE', `node ${link.name} left the cluster`, { node: link.name }))
    }
    for (const one of toTry)
      if (!this.#byAddress.has(keyOf(one)))
        this.getOrCreate(one.address, one.requiredNodeId).operations.connect()
  }

  /**
   * Adds advice to an error if its node is down and cannot be replaced, or has never answered at its advertised
   * address.
   */
  withAdvice(error: CacheError, topology: Topology): CacheError {
    const { code, message, node } = error
    if ((code !== 'UNAVAILABLE' && code !== 'TIMEOUT') || node === undefined) return error
    if (isFailedPrimary(topology, node)) {
      const advice = `${node} is down, and no other node can serve its partitions: start it again, or ${RECOVERY_ADVICE} the entries that only it has`
      return new CacheError(code, `${message}. ${advice}`, { node, cause: error })
    }
    const link = this.byNodeIndex.find((candidate) => candidate?.name === node)
    if (link === undefined || link.incarnation !== '' || this.seedAddresses.includes(link.address))
      return error
    const advice = `This client has never reached ${link.address}, which ${node} advertises (\`address\` in cluster.yaml): if the node runs, add an address that forwards to it to the client's nodes`
    return new CacheError(code, `${message}. ${advice}`, { node, cause: error })
  }

  /** Closes all links. */
  clear(error: CacheError): void {
    const { all } = this
    this.#byAddress.clear()
    for (const link of all) link.close(error)
  }

  #advertisedLink(node: NodeRecord): NodeLink {
    const { nodeId, address, state } = node
    const hasOwnLink = this.#byAddress.has(keyOf({ address, requiredNodeId: nodeId }))
    return this.getOrCreate(
      address,
      hasOwnLink || (this.#isTaken(node) && state !== 'failed') ? nodeId : undefined,
    )
  }

  /** Whether the ordinary link to the node's advertised address leads to another node. */
  #isTaken({ nodeId, address }: NodeRecord): boolean {
    const link = this.#byAddress.get(address)
    return link !== undefined && (link.isBalanced || (link.connectedNodeId ?? nodeId) !== nodeId)
  }
}

function keyOf({ address, requiredNodeId }: Pick<NodeLink, 'address' | 'requiredNodeId'>): string {
  return requiredNodeId === undefined ? address : `${requiredNodeId} at ${address}`
}

/** Builds the error for a partition without a primary. It names the failed nodes, which may still hold its replicas. */
export function noPrimaryError({ nodes }: Topology, partition: number): CacheError {
  const failedNodeIds = nodes.flatMap(({ nodeId, state }) => (state === 'failed' ? nodeId : []))
  const advice =
    failedNodeIds.length === 0
      ? ''
      : `. Start ${failedNodeIds.join(', ')} again, or ${RECOVERY_ADVICE} those copies`
  return new CacheError(
    'NO_ROLE',
    `partition ${partition} has no primary: too many of its copies are lost${advice}`,
  )
}

/** Whether partitions wait for this failed node. It remains their primary only if no other node can take over. */
function isFailedPrimary({ nodes, partitions }: Topology, nodeId: string): boolean {
  const index = nodes.findIndex((node) => node.nodeId === nodeId && node.state === 'failed')
  return index >= 0 && partitions.some(({ primary }) => primary === index)
}
