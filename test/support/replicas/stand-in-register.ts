/**
 * A simplified replacement for the consensus on the topology. There is one topology record, which changes atomically. A
 * node can change or learn the record only while it reaches a majority of the machines. Paxos rounds, votes and disks
 * are not simulated, but their delays are.
 */

import { integerBetween, type SeededRandom, uniform } from '../../../src/kernel/random.ts'
import type { BrokenRules } from '../../../src/kernel/rule-switch.ts'
import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import type { SimulatedNetwork } from '../../../src/testing/simulated-network.ts'
import type { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { applyAll } from '../../../src/topology/apply-change.ts'
import type { TopologyChange } from '../../../src/topology/changes.ts'
import type { Topology } from '../../../src/topology/topology.ts'

export interface Learner {
  readonly host: SimulatedHost
  /** Returns whether the node's process is running. */
  isUp(): boolean
  learned(topology: Topology, sentMs: number): void
}

const POLL_MS = 60

export class StandInRegister {
  topology: Topology
  readonly history: Topology[] = []
  readonly #time: VirtualTime
  readonly #network: SimulatedNetwork
  readonly #random: SeededRandom
  readonly #learners: Learner[] = []
  readonly #broken: BrokenRules | undefined
  /** A node's proposal is dropped if this function returns true for any of its changes. */
  refuses: ((transform: TopologyChange) => boolean) | undefined
  /** Called after each commit with the new topology, the proposed changes and the name of the proposer. */
  onCommit: ((topology: Topology, transforms: readonly TopologyChange[], by: string) => void) | undefined

  constructor(
    topology: Topology,
    time: VirtualTime,
    network: SimulatedNetwork,
    random: SeededRandom,
    broken?: BrokenRules,
  ) {
    this.topology = topology
    this.history.push(topology)
    this.#time = time
    this.#network = network
    this.#random = random
    this.#broken = broken
  }

  add(learner: Learner): void {
    this.#learners.push(learner)
    this.#poll(learner)
  }

  /** Returns whether `host` can reach a majority of the machines. */
  reaches(host: SimulatedHost): boolean {
    const up = this.#learners.filter(
      (one) =>
        one.isUp() &&
        !one.host.paused &&
        !this.#network.isCut(host.name, one.host.name) &&
        !this.#network.isCut(one.host.name, host.name),
    )
    return up.length * 2 > this.#learners.length
  }

  /**
   * Submits a node's proposal, which arrives after a random delay. The proposal is committed if it is still valid for
   * the topology at that time.
   */
  propose(host: SimulatedHost, transforms: readonly TopologyChange[]): void {
    if (this.refuses !== undefined && transforms.some(this.refuses)) return
    this.#time.after(this.#delayMs(), () => {
      if (this.reaches(host)) this.commit(transforms, host.name)
    })
  }

  commit(transforms: readonly TopologyChange[], by = 'test'): boolean {
    const { topology, applied } = applyAll(this.topology, transforms, this.#broken)
    if (applied === 0) return false
    this.topology = topology
    this.history.push(topology)
    this.onCommit?.(topology, transforms, by)
    for (const learner of this.#learners) this.#deliverTopology(learner, this.#delayMs())
    return true
  }

  #deliverTopology(learner: Learner, delayMs: number): void {
    const { life } = learner.host
    const { topology } = this
    const sentMs = learner.host.monotonicMs()
    this.#time.after(delayMs, () => {
      if (!learner.isUp() || learner.host.life !== life || !this.reaches(learner.host)) return
      learner.host.receive(() => learner.learned(topology, sentMs))
    })
  }

  /**
   * Makes a node poll for the topology at random intervals. Polling delivers the updates that the node has missed, and
   * confirms that the node is in contact with the voters.
   */
  #poll(learner: Learner): void {
    this.#time.after(POLL_MS * (0.5 + uniform(this.#random)), () => {
      if (learner.isUp() && !learner.host.paused) this.#deliverTopology(learner, this.#delayMs())
      this.#poll(learner)
    })
  }

  #delayMs(): number {
    return uniform(this.#random) < 0.1 ? integerBetween(this.#random, 20, 200) : 1 + 8 * uniform(this.#random)
  }
}
