/** Cuts the links between one client and some nodes, while the nodes and all other clients stay connected. */

import { integerBetween, type Random, uniform } from '../../../src/kernel/random.ts'
import type { Timer } from '../../../src/kernel/scheduler.ts'
import type { TestCluster, TestNode } from '../../../src/testing/test-cluster.ts'

const DIRECTIONS = ['both ways', 'both ways', 'towards the nodes', 'towards the client'] as const
const RESETS = ['without a reset', 'without a reset', 'with a reset first', 'with a reset last'] as const
/** The shortest retransmission timeout of Linux. After it, TCP only repeats data that has not been acknowledged. */
const RETRANSMISSION_MS = 200

export class ClientCuts {
  count = 0
  readonly #cluster: TestCluster
  readonly #random: Random
  readonly #say: (line: string) => void
  /** Maps the function that ends each cut to the timer that calls it. */
  readonly #ends = new Map<() => void, Timer>()

  constructor(cluster: TestCluster, random: Random, say: (line: string) => void) {
    this.#cluster = cluster
    this.#random = random
    this.#say = say
  }

  get isAnyCut(): boolean {
    return this.#ends.size > 0
  }

  isCut(host: string, { nodeId }: TestNode): boolean {
    const { network } = this.#cluster
    return network.isCut(host, nodeId) || network.isCut(nodeId, host)
  }

  /**
   * Cuts the client on `host` off from one of the candidates, or sometimes from several. Two of three cuts last longer
   * than the default timeout of a call.
   * @param stallsSenders whether a node stops sending once the client's acknowledgements are missing, as with TCP.
   * Otherwise its notices keep arriving, and the client takes them for signs of life.
   */
  cut(host: string, candidates: readonly TestNode[], stallsSenders = false): void {
    const { network, time } = this.#cluster
    const random = this.#random
    const first = candidates[this.#between(0, Math.max(0, candidates.length - 1))]
    if (first === undefined) return
    const nodeIds = candidates
      .filter((node) => node === first || uniform(random) < 0.3)
      .map(({ nodeId }) => nodeId)
    const direction = DIRECTIONS[this.#between(0, DIRECTIONS.length - 1)]
    const reset = RESETS[this.#between(0, RESETS.length - 1)]
    const ms = uniform(random) < 1 / 3 ? this.#between(100, 3000) : this.#between(6000, 25_000)
    const routes = nodeIds.flatMap((nodeId) => [
      ...(direction === 'towards the client' ? [] : [[host, nodeId] as const]),
      ...(direction === 'towards the nodes' ? [] : [[nodeId, host] as const]),
    ])
    this.count++
    this.#say(`${host} is cut off from ${nodeIds.join(', ')} for ${ms} ms, ${direction}, ${reset}`)
    for (const route of routes) network.cut(...route)
    if (reset === 'with a reset first') for (const nodeId of nodeIds) network.reset(host, nodeId)
    const stall = (): void => {
      for (const nodeId of nodeIds) {
        routes.push([nodeId, host])
        network.cut(nodeId, host)
      }
    }
    if (stallsSenders && direction === 'towards the nodes' && ms > RETRANSMISSION_MS)
      time.after(RETRANSMISSION_MS, () => this.#ends.has(end) && stall())
    const end = (): void => {
      this.#ends.get(end)?.cancel()
      this.#ends.delete(end)
      this.#say(`${host} reaches ${nodeIds.join(', ')} again`)
      if (reset === 'with a reset last') for (const nodeId of nodeIds) network.reset(host, nodeId)
      for (const route of routes) network.heal(...route)
    }
    this.#ends.set(end, time.after(ms, end))
  }

  endAll(): void {
    for (const end of [...this.#ends.keys()]) end()
  }

  #between(min: number, max: number): number {
    return integerBetween(this.#random, min, max)
  }
}
