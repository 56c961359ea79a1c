/**
 * Injects the faults in which a healthy node cannot be reached by some hosts: stale DNS caches, long cuts between
 * single clients and nodes, slow look-ups, distant clients, clients that know only one address, and frames that arrive
 * after their connection has broken. They run beside the faults of faults.ts.
 *
 * The old address of a node that has moved stays silent, refuses connections, or leads to another node. It may also
 * lead to another cluster, which may have the same name and node ids.
 */

import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { integerBetween, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import type { TestCluster } from '../../../src/testing/test-cluster.ts'
import { Addresses, DNS_TTL_MS_MAX, UNREACHABLE } from './addresses.ts'
import { ClientCuts } from './client-cuts.ts'
import type { Coverage } from './coverage.ts'
import { RelayWatch } from './relay-watch.ts'
import type { RunLog } from './run-log.ts'

/** The average time between two cuts. */
const CUT_EVERY_MS = 1000
/** With each cut, this share of the clients loses the connection to one node. */
const BREAKING_SHARE = 0.15
const MOVING_SHARE = 0.6
const CONFINED_SHARE = 0.25
const DISTANT_SHARE = 0.1
const ROUND_TRIP_MS_MAX = 160
const LINGERING_SHARE = 0.4
const LINGER_MS_MAX = 8000
/** How soon after the last fault every client that can reach the nodes must have left its relays. */
const RETURN_MS_MAX = 60_000

export interface PathFaultParts {
  readonly cluster: TestCluster
  readonly seed: number
  readonly coverage: Coverage
  readonly log: RunLog
  /** Returns whether a scripted fault has sole control over the cluster. */
  isHeld(): boolean
}

export class PathFaults {
  readonly #parts: PathFaultParts
  readonly #random: SeededRandom
  readonly #addresses: Addresses
  readonly #cuts: ClientCuts
  readonly #relays: RelayWatch
  readonly #distantHosts: string[] = []
  #isActive = false
  /** When the last frames of a broken connection arrive. */
  #lingersUntilMs = 0

  constructor(parts: PathFaultParts) {
    const { cluster, seed, coverage, log } = parts
    const random = new SeededRandom(seed ^ 0x0d25_ca5e)
    const say = (line: string): void => log.say(line)
    this.#parts = parts
    this.#random = random
    const lookupMsMax = uniform(random) < 0.3 ? 400 : 0
    cluster.network.lingerMs = (from, to) => this.#drawLingerMs(from, to)
    this.#addresses = new Addresses({
      mayStrandClients: true,
      lookupMs: () => (this.#isActive && !parts.isHeld() ? lookupMsMax * uniform(random) ** 3 : 0),
      hasDirectIps: uniform(random) < 0.5,
      cluster,
      random,
      nodeTtlMsMax: [0, 3000, DNS_TTL_MS_MAX][integerBetween(random, 0, 2)] ?? 0,
      moves: () => this.#isActive && !parts.isHeld() && uniform(random) < MOVING_SHARE,
      say,
    })
    this.#cuts = new ClientCuts(cluster, random, say)
    this.#relays = new RelayWatch(cluster, coverage, say)
  }

  /** Draws whether a new client is far away and knows only one address, and returns the options that say so. */
  optionsOf(host: string, confinedShare: number = CONFINED_SHARE): ConnectOptions {
    const random = this.#random
    const { cluster, coverage, log } = this.#parts
    if (uniform(random) < DISTANT_SHARE) {
      cluster.network.setRoundTrip(host, integerBetween(random, 20, ROUND_TRIP_MS_MAX))
      log.say(`${host} is ${cluster.network.roundTripMs(host)} ms away`)
      this.#distantHosts.push(host)
    }
    if (uniform(random) >= confinedShare) return {}
    coverage.confined++
    const isForwarded = uniform(random) < 0.4
    const node = isForwarded ? cluster.nodes[integerBetween(random, 0, cluster.nodes.length - 1)] : undefined
    const advertised = UNREACHABLE[integerBetween(random, 0, UNREACHABLE.length + 1)] ?? 'answer'
    return { nodes: this.#addresses.confine(host, { node, advertised }) }
  }

  /** @param clients the names of the client machines whose links may be cut */
  start(clients: readonly string[]): void {
    this.#isActive = true
    this.#relays.start()
    this.#strikeLater(clients)
  }

  /** Heals the links, and lets no further node move. The DNS caches stay until they expire. */
  end(): void {
    this.#isActive = false
    this.#cuts.endAll()
    for (const host of this.#distantHosts) this.#parts.cluster.network.setRoundTrip(host, 0)
  }

  /**
   * Waits until the DNS caches have expired and the clients have returned to their own connections. A return breaks a
   * connection, which would disturb the checks of a healed cluster.
   */
  async settle(): Promise<void> {
    const { cluster, coverage, log } = this.#parts
    const addresses = this.#addresses
    const unsettled = (): string[] => [
      ...addresses.staleHosts(),
      ...(addresses.isBalancerBehind ? ['the load balancer'] : []),
      ...this.#relays.relayedHosts().filter((host) => !addresses.isConfined(host)),
    ]
    await cluster.time.advance(Math.max(0, this.#lingersUntilMs - cluster.time.monotonicMs()))
    for (let ms = 0; ms < RETURN_MS_MAX && unsettled().length > 0; ms += 500) await cluster.time.advance(500)
    for (const host of new Set(unsettled())) log.violation(`${host} has not returned to its own connections`)
    await cluster.time.advance(500)
    this.#relays.end()
    for (const nodeId of addresses.disturbedStrangers())
      log.violation(`${nodeId} of another cluster was displaced`)
    addresses.endStrangers()
    coverage.moves = addresses.moves
    coverage.staleAnswers = addresses.staleAnswers
    coverage.clientCuts = this.#cuts.count
  }

  /** Lets requests pile up on the way to one node, and then breaks their connection. */
  #breakAfterStall(host: string): void {
    const { network, nodes, time } = this.#parts.cluster
    const nodeId = nodes[integerBetween(this.#random, 0, nodes.length - 1)]?.nodeId ?? ''
    const release = network.hold(({ from, to }) => from === host && to === nodeId)
    time.after(integerBetween(this.#random, 20, 400), () => {
      if (this.#isActive) network.reset(host, nodeId)
      release()
    })
  }

  #drawLingerMs(from: string, to: string): number {
    const { cluster, coverage, log, isHeld } = this.#parts
    if (!this.#isActive || isHeld() || uniform(this.#random) >= LINGERING_SHARE) return 0
    const ms = Math.ceil(LINGER_MS_MAX * uniform(this.#random) ** 3)
    coverage.lingered++
    log.say(`a connection from ${from} to ${to} breaks, and its last frames take ${ms} ms`)
    this.#lingersUntilMs = Math.max(this.#lingersUntilMs, cluster.time.monotonicMs() + ms)
    return ms
  }

  #strikeLater(clients: readonly string[]): void {
    const { cluster } = this.#parts
    cluster.time.after(2 * CUT_EVERY_MS * uniform(this.#random), () => {
      if (!this.#isActive) return
      const host = clients[integerBetween(this.#random, 0, clients.length - 1)]
      if (this.#parts.isHeld()) {
        this.#cuts.endAll()
        this.#addresses.flush()
      } else if (host !== undefined) {
        this.#cuts.cut(host, cluster.nodes)
        for (const client of clients)
          if (uniform(this.#random) < BREAKING_SHARE) this.#breakAfterStall(client)
      }
      this.#strikeLater(clients)
    })
  }
}
