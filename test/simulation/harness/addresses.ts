/**
 * Decides where the connections of a simulated cluster lead. The advertised address of a node is treated as a DNS name:
 *
 * - A node whose process has ended may return at a new IP address, as a pod does. Its name leads to the old address
 *   until the next process starts, and for as long as a host has cached that answer.
 * - A client may know only one address, a forwarded port or a load balancer, and reach none of the advertised ones.
 */

import { integerBetween, type Random, uniform } from '../../../src/kernel/random.ts'
import { TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'

/** The longest time for which a host caches the address of a name. */
export const DNS_TTL_MS_MAX = 30_000
/** An address at which nobody listens, so that connections are refused. */
const CLOSED_PORT = 'closed:1'
const OWN_NAME = 'test'
const ENTRANCE = 'entrance:7401'

const OLD_ADDRESSES = [
  'is silent',
  'refuses',
  'leads to another node',
  'leads to a cluster of the same name',
  'leads to a cluster of another name',
] as const

/** The only way of a client into the cluster. */
export interface Entrance {
  /** The node whose port is forwarded, or undefined for a load balancer in front of all running nodes. */
  readonly node: TestNode | undefined
  /** Whether the advertised addresses refuse the client's connections, instead of staying silent. */
  readonly isRefusedElsewhere: boolean
}

export interface AddressParts {
  readonly cluster: TestCluster
  readonly random: Random
  /** The longest time for which a node caches an address. Each node draws its own time. */
  readonly nodeTtlMsMax: number
  /** Whether a node can dial a peer at the IP address from which that peer has connected. A service mesh prevents that. */
  readonly hasDirectIps: boolean
  /** Returns whether a node whose process has just ended gives up its IP address. */
  moves(): boolean
  say(line: string): void
}

/** An IP address that a node has or once had. */
interface IpAddress {
  /** The listener that answers at this address, or undefined if the address is silent. */
  listener: string | undefined
}

interface DnsRecord {
  ip: IpAddress
  /** The `life` of the node's host when the record was last brought up to date. */
  life: number
}

interface DnsCache {
  readonly ttlMs: number
  readonly answers: Map<TestNode, { readonly ip: IpAddress; readonly untilMs: number }>
}

export class Addresses {
  /** The number of times that a node gave up its IP address. */
  moves = 0
  /** The number of connections that were made to a former address of a node that runs again. */
  staleAnswers = 0
  readonly #parts: AddressParts
  readonly #records = new Map<TestNode, DnsRecord>()
  readonly #caches = new Map<string, DnsCache>()
  readonly #entrances = new Map<string, Entrance>()
  /** The nodes of other clusters that have taken over an address, by the name of the cluster and the id of the node. */
  readonly #strangers = new Map<string, TestCluster>()

  constructor(parts: AddressParts) {
    this.#parts = parts
    parts.cluster.network.resolve = (host, address, ip) =>
      ip !== undefined && parts.hasDirectIps ? address : this.#resolve(host, address)
  }

  /**
   * Lets a client reach the cluster only through `entrance`.
   * @returns the option `nodes` for that client
   */
  confine(host: string, entrance: Entrance): string[] {
    this.#entrances.set(host, entrance)
    this.#parts.say(
      `${host} knows only ${entrance.node ? `a port of ${entrance.node.nodeId}` : 'a load balancer'}`,
    )
    return [ENTRANCE]
  }

  isConfined(host: string): boolean {
    return this.#entrances.has(host)
  }

  /** Returns whether a new connection of `host` can lead to a running node, unless the link between them is cut. */
  leadsTo(host: string, node: TestNode): boolean {
    const entrance = this.#entrances.get(host)
    if (entrance !== undefined) return (entrance.node ?? node) === node
    return (this.#cached(host, node) ?? this.#current(node)).listener === node.address
  }

  /** Returns the hosts that have cached a former address of a running node. */
  staleHosts(): string[] {
    const running = this.#parts.cluster.nodes.filter(({ core }) => core !== undefined)
    return [...this.#caches.keys()].filter((host) => running.some((node) => !this.leadsTo(host, node)))
  }

  /** Empties the DNS caches of all hosts. */
  flush(): void {
    for (const { answers } of this.#caches.values()) answers.clear()
  }

  /** Ends the nodes of other clusters. Their addresses then refuse connections. */
  endStrangers(): void {
    for (const cluster of this.#strangers.values()) for (const node of cluster.nodes) cluster.killNode(node)
    this.#strangers.clear()
  }

  #resolve(host: string, address: string): string | undefined {
    const { cluster } = this.#parts
    const entrance = this.#entrances.get(host)
    if (entrance !== undefined) {
      if (address !== ENTRANCE) return entrance.isRefusedElsewhere ? CLOSED_PORT : undefined
      const node = entrance.node ?? this.#pick(cluster.nodes.filter(({ core }) => core !== undefined))
      return node?.address ?? CLOSED_PORT
    }
    const node = cluster.nodes.find((one) => one.address === address)
    if (node === undefined) return address
    const current = this.#current(node)
    const cached = this.#cached(host, node)
    if (cached === undefined) {
      const { ttlMs, answers } = this.#cacheOf(host)
      answers.set(node, { ip: current, untilMs: cluster.time.monotonicMs() + ttlMs })
    } else if (cached !== current) this.staleAnswers++
    const { listener } = cached ?? current
    // A node that has no cluster yet cannot tell its own from another of the same name. Only credentials prevent that.
    const isNew = cluster.nodes.some(
      ({ nodeId, core }) => nodeId === host && core?.control.topology === undefined,
    )
    return isNew && listener?.startsWith(`${OWN_NAME}-`) ? CLOSED_PORT : listener
  }

  #cached(host: string, node: TestNode): IpAddress | undefined {
    // Bring the record up to date first, because the end of a process changes what answers at a cached address.
    this.#current(node)
    const answer = this.#caches.get(host)?.answers.get(node)
    return answer !== undefined && answer.untilMs > this.#parts.cluster.time.monotonicMs()
      ? answer.ip
      : undefined
  }

  #cacheOf(host: string): DnsCache {
    let cache = this.#caches.get(host)
    if (cache === undefined) {
      const { cluster, random, nodeTtlMsMax, say } = this.#parts
      const maxMs = cluster.nodes.some(({ nodeId }) => nodeId === host) ? nodeTtlMsMax : DNS_TTL_MS_MAX
      const ttlMs = uniform(random) < 0.4 ? maxMs : integerBetween(random, 0, maxMs)
      say(`${host} caches addresses for ${ttlMs} ms`)
      cache = { ttlMs, answers: new Map() }
      this.#caches.set(host, cache)
    }
    return cache
  }

  /**
   * Returns the address that the DNS server has for a node. The method notices the end and the start of a process by
   * itself, so that the code which kills and starts nodes needs to know nothing of addresses.
   */
  #current(node: TestNode): IpAddress {
    const { life } = node.host
    const record = this.#records.get(node) ?? { ip: { listener: node.address }, life }
    this.#records.set(node, record)
    if (record.life !== life && record.ip.listener === node.address && this.#parts.moves())
      record.ip.listener = this.#nextListener(node)
    record.life = life
    if (node.core !== undefined && record.ip.listener !== node.address) record.ip = { listener: node.address }
    return record.ip
  }

  /** Draws who answers at the address that `node` gives up. */
  #nextListener(node: TestNode): string | undefined {
    const { cluster, say } = this.#parts
    const fate = this.#pick(OLD_ADDRESSES) ?? 'is silent'
    this.moves++
    say(`${node.nodeId} gives up its address, which ${fate}`)
    switch (fate) {
      case 'is silent':
        return undefined
      case 'refuses':
        return CLOSED_PORT
      case 'leads to another node':
        return this.#pick(cluster.nodes.filter((other) => other !== node))?.address
      case 'leads to a cluster of the same name':
        return this.#stranger(OWN_NAME, node.nodeId)
      case 'leads to a cluster of another name':
        return this.#stranger('other', node.nodeId)
    }
  }

  /**
   * Returns the address of a cluster with one node, and starts that cluster on first use. Its node has the id of the
   * node that has moved, as in a second installation of the same Helm chart.
   */
  #stranger(clusterName: string, nodeId: string): string {
    const site = `${clusterName}-${nodeId}-stranger`
    const address = `${site}-node-1:7401`
    if (this.#strangers.has(site)) return address
    const cluster = new TestCluster({
      beside: this.#parts.cluster,
      site,
      seed: this.#parts.random.uint32(),
      nodes: 1,
      node: { clusterName, nodeId, nodes: [{ nodeId, address, zone: '' }] },
    })
    for (const node of cluster.nodes) cluster.startNode(node)
    this.#strangers.set(site, cluster)
    return address
  }

  #pick<T>(choices: readonly T[]): T | undefined {
    return choices[integerBetween(this.#parts.random, 0, Math.max(0, choices.length - 1))]
  }
}
