/** Observes from the nodes' lists of clients who goes through a relay, and who has returned to its own connection. */

import type { TestCluster } from '../../../src/testing/test-cluster.ts'
import type { Coverage } from './coverage.ts'

const LOOK_EVERY_MS = 200

export class RelayWatch {
  readonly #cluster: TestCluster
  readonly #coverage: Coverage
  readonly #say: (line: string) => void
  /** The pairs of client and node whose last known streams were relayed, each as `app-0 to node-1`. */
  readonly #relayed = new Set<string>()
  #isOver = false

  constructor(cluster: TestCluster, coverage: Coverage, say: (line: string) => void) {
    this.#cluster = cluster
    this.#coverage = coverage
    this.#say = say
  }

  start(): void {
    if (this.#isOver) return
    this.#look()
    this.#cluster.time.after(LOOK_EVERY_MS, () => this.start())
  }

  end(): void {
    this.#isOver = true
  }

  /** Returns the host of each client stream that is relayed now. */
  relayedHosts(): string[] {
    return this.#streams().flatMap(({ host, relay }) => (relay ? [host] : []))
  }

  #look(): void {
    const streams = this.#streams()
    const relayed = new Map(streams.flatMap(({ pair, relay }) => (relay ? [[pair, relay] as const] : [])))
    for (const [pair, relay] of relayed) {
      if (this.#relayed.has(pair)) continue
      this.#relayed.add(pair)
      this.#coverage.relayed++
      this.#say(`${relay} relays ${pair}`)
    }
    for (const { pair } of streams) {
      if (relayed.has(pair) || !this.#relayed.delete(pair)) continue
      this.#coverage.returned++
      this.#say(`the connection from ${pair} is direct again`)
    }
  }

  #streams(): { host: string; pair: string; relay: string }[] {
    return this.#cluster.nodes.flatMap(({ nodeId, core }) =>
      (core?.clients() ?? []).map(({ address, relay }) => ({
        host: address,
        pair: `${address} to ${nodeId}`,
        relay,
      })),
    )
  }
}
