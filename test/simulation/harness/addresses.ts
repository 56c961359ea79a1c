/**
 * Decides where the connections of a simulated cluster lead. The advertised address of a node is treated as a DNS name:
 *
 * - A node whose process has ended may return at a new IP address, as a pod does. Its name leads to the old address
 *   until the next process starts, and for as long as a host has cached that answer.
 * - A client may know only one address, a forwarded port or a load balancer, and perhaps reach no advertised one.
 */

import { integerBetween, type Random, uniform } from '../../../src/kernel/random.ts'
import { TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { LoadBalancer } from './load-balancer.ts'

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

/** What the advertised addresses do for a client that cannot reach them. */
export const UNREACHABLE = ['are silent', 'refuse', 'are slowly found to be unknown'] as const
const SLOW_LOOKUP_MS = 5000

/** The only address that a client is given. */
export interface Entrance {
  /** The node whose port is forwarded, or undefined for the load balancer. */
  readonly node: TestNode | undefined
  readonly advertised: (typeof UNREACHABLE)[number] | 'answer'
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
  /** Returns how long the next successful look-up takes. */
  lookupMs(): number
  /** Whether the balancer may keep sending all connections of a client to a stopped node, which no client can help. */
  readonly mayStrandClients: boolean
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
  /** The nodes of other clusters that have taken over an address, by the name of the cluster and the ids of its nodes. */
  readonly #strangers = new Map<string, TestCluster>()
  #balancer: LoadBalancer | undefined

  constructor(parts: AddressParts) {
    this.#parts = parts
    parts.cluster.network.resolve = (host, address, ip) =>
      ip !== undefined && parts.hasDirectIps ? address : this.#resolve(host, address)
    parts.cluster.network.lookUp = (host, address) => {
      const isFound =
        address === ENTRANCE || this.#entrances.get(host)?.advertised !== 'are slowly found to be unknown'
      return { isFound, ms: isFound ? parts.lookupMs() : SLOW_LOOKUP_MS }
    }
  }

  /**
   * Gives a client only the address of `entrance`.
   * @returns the option `nodes` for that client
   */
  confine(host: string, entrance: Entrance): string[] {
    this.#entrances.set(host, entrance)
    if (entrance.node === undefined) this.#balancer ??= this.#drawBalancer()
    this.#parts.say(
      `${host} knows only ${entrance.node ? `a port of ${entrance.node.nodeId}` : 'a load balancer'}, and the advertised addresses ${entrance.advertised}`,
    )
    return [ENTRANCE]
  }

  isConfined(host: string): boolean {
    return (this.#entrances.get(host)?.advertised ?? 'answer') !== 'answer'
  }

  /** Returns whether a new connection of `host` can lead to a running node, unless the link between them is cut. */
  leadsTo(host: string, node: TestNode): boolean {
    const entrance = this.#entrances.get(host)
    if (this.isConfined(host))
      return entrance?.node ? entrance.node === node : this.#balancer?.lists(node) === true
    return (this.#cached(host, node) ?? this.#current(node)).listener === node.address
  }

  /** Returns the hosts that have cached a former address of a running node. */
  staleHosts(): string[] {
    const running = this.#parts.cluster.nodes.filter(({ core }) => core !== undefined)
    return [...this.#caches.keys()].filter((host) => running.some((node) => !this.leadsTo(host, node)))
  }

  /** Whether the load balancer has yet to notice that a node has started or stopped. */
  get isBalancerBehind(): boolean {
    return this.#parts.cluster.nodes.some(
      (node) => this.#balancer?.lists(node) === (node.core?.state !== 'serving'),
    )
  }

  /** Empties the DNS caches of all hosts. */
  flush(): void {
    for (const { answers } of this.#caches.values()) answers.clear()
  }

  /** Returns the nodes of other clusters that have stopped serving, or whose cluster has replaced a process. */
  disturbedStrangers(): string[] {
    return [...this.#strangers.values()]
      .flatMap(({ nodes }) => nodes)
      .filter(({ core }) => core?.failure !== undefined || core?.control.isRemoved)
      .map(({ nodeId }) => nodeId)
  }

  /** Ends the nodes of other clusters. Their addresses then refuse connections. */
  endStrangers(): void {
    for (const cluster of this.#strangers.values()) for (const node of cluster.nodes) cluster.killNode(node)
    this.#strangers.clear()
  }

  #drawBalancer(): LoadBalancer {
    const { cluster, random, mayStrandClients, say } = this.#parts
    const chooses = uniform(random) < 0.6 ? 'in turn' : 'by source'
    const redispatches = uniform(random) < 0.3 || (chooses === 'by source' && !mayStrandClients)
    const settings = { chooses, redispatches, noticeMs: integerBetween(random, 1000, 6000) } as const
    say(`the load balancer has the settings ${JSON.stringify(settings)}`)
    return new LoadBalancer(cluster, settings)
  }

  #resolve(host: string, address: string): string | undefined {
    const { cluster } = this.#parts
    const entrance = this.#entrances.get(host)
    if (address === ENTRANCE) return entrance?.node?.address ?? this.#balancer?.choose(host)
    if (this.isConfined(host)) return entrance?.advertised === 'refuse' ? CLOSED_PORT : undefined
    const node = cluster.nodes.find((one) => one.address === address)
    if (node === undefined) return address
    const current = this.#current(node)
    const cached = this.#cached(host, node)
    if (cached === undefined) {
      const { ttlMs, answers } = this.#cacheOf(host)
      answers.set(node, { ip: current, untilMs: cluster.time.monotonicMs() + ttlMs })
    } else if (cached !== current) this.staleAnswers++
    const { listener } = cached ?? current
    // A node without a cluster may join any cluster of its name in which its id is free. Only credentials prevent that.
    const isNew = cluster.nodes.some(
      ({ nodeId, core }) => nodeId === host && core?.control.topology === undefined,
    )
    const twin = [...this.#strangers.values()].find(({ nodes }) =>
      nodes.some((one) => one.address === listener),
    )
    const isFree = twin?.nodes.some(
      ({ core }) => !core?.control.topology?.nodes.some(({ nodeId }) => nodeId === host),
    )
    return isNew && isFree ? CLOSED_PORT : listener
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
        return this.#twinOf(node)
      case 'leads to a cluster of another name':
        return this.#stranger('other', [node.nodeId]).nodes[0]?.address
    }
  }

  /** Returns the address of the node with the same id in a second installation of the same Helm chart. */
  #twinOf(node: TestNode): string | undefined {
    const { nodes } = this.#parts.cluster
    return this.#stranger(
      OWN_NAME,
      nodes.map(({ nodeId }) => nodeId),
    ).nodes[nodes.indexOf(node)]?.address
  }

  /** Returns another cluster, which starts on first use. */
  #stranger(clusterName: string, nodeIds: readonly string[]): TestCluster {
    const site = `${clusterName}-${nodeIds.length}-${nodeIds[0]}-stranger`
    const known = this.#strangers.get(site)
    if (known !== undefined) return known
    const nodes = nodeIds.map((nodeId, i) => ({ nodeId, address: `${site}-node-${i + 1}:7401`, zone: '' }))
    const cluster = new TestCluster({
      beside: this.#parts.cluster,
      site,
      seed: this.#parts.random.uint32(),
      nodes: nodes.length,
      eachNode: (host) => ({
        clusterName,
        nodes,
        nodeId: nodes.find(({ address }) => address === `${host}:7401`)?.nodeId ?? '',
      }),
    })
    for (const node of cluster.nodes) cluster.startNode(node)
    this.#strangers.set(site, cluster)
    return cluster
  }

  #pick<T>(choices: readonly T[]): T | undefined {
    return choices[integerBetween(this.#parts.random, 0, Math.max(0, choices.length - 1))]
  }
}
