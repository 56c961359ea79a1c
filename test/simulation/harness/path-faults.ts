/**
 * Injects the faults in which a healthy node cannot be reached by some hosts: stale DNS caches, long cuts between
 * single clients and nodes, and clients that know only one address. They run beside the faults of faults.ts.
 */

import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { integerBetween, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import type { TestCluster } from '../../../src/testing/test-cluster.ts'
import { Addresses, DNS_TTL_MS_MAX } from './addresses.ts'
import { ClientCuts } from './client-cuts.ts'
import type { Coverage } from './coverage.ts'
import { RelayWatch } from './relay-watch.ts'
import type { RunLog } from './run-log.ts'

/** The average time between two cuts. */
const CUT_EVERY_MS = 1000
const MOVING_SHARE = 0.6
const CONFINED_SHARE = 0.15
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
  #isActive = false

  constructor(parts: PathFaultParts) {
    const { cluster, seed, coverage, log } = parts
    const random = new SeededRandom(seed ^ 0x0d25_ca5e)
    const say = (line: string): void => log.say(line)
    this.#parts = parts
    this.#random = random
    this.#addresses = new Addresses({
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

  /** Draws whether a new client knows only one address, and returns the options that say so. */
  optionsOf(host: string): ConnectOptions {
    const random = this.#random
    if (uniform(random) >= CONFINED_SHARE) return {}
    const { cluster, coverage } = this.#parts
    coverage.confined++
    const isForwarded = uniform(random) < 0.4
    const node = isForwarded ? cluster.nodes[integerBetween(random, 0, cluster.nodes.length - 1)] : undefined
    return { nodes: this.#addresses.confine(host, { node, isRefusedElsewhere: uniform(random) < 0.5 }) }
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
      ...this.#relays.relayedHosts().filter((host) => !addresses.isConfined(host)),
    ]
    for (let ms = 0; ms < RETURN_MS_MAX && unsettled().length > 0; ms += 500) await cluster.time.advance(500)
    for (const host of new Set(unsettled())) log.violation(`${host} has not returned to its own connections`)
    await cluster.time.advance(500)
    this.#relays.end()
    addresses.endStrangers()
    coverage.moves = addresses.moves
    coverage.staleAnswers = addresses.staleAnswers
    coverage.clientCuts = this.#cuts.count
  }

  #strikeLater(clients: readonly string[]): void {
    const { cluster } = this.#parts
    cluster.time.after(2 * CUT_EVERY_MS * uniform(this.#random), () => {
      if (!this.#isActive) return
      const host = clients[integerBetween(this.#random, 0, clients.length - 1)]
      if (this.#parts.isHeld()) {
        this.#cuts.endAll()
        this.#addresses.flush()
      } else if (host !== undefined) this.#cuts.cut(host, cluster.nodes)
      this.#strikeLater(clients)
    })
  }
}
