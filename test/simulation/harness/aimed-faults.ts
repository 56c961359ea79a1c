/**
 * Injects faults at the moment when a specific network frame is sent. The targeted frames belong to the copying or
 * handover of a partition, or to a node's stop or start. These phases last only milliseconds, so faults at random times
 * rarely hit them.
 */

import { integerBetween, type SeededRandom } from '../../../src/kernel/random.ts'
import type { SimulatedFrame } from '../../../src/testing/simulated-network.ts'
import type { TestCluster, TestNode } from '../../../src/testing/test-cluster.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import type { Coverage } from './coverage.ts'

/**
 * The frame types that can trigger a fault. The number is the maximum count of frames of that type that are delivered
 * normally before the fault strikes.
 */
const TARGETS: readonly (readonly [type: keyof typeof FrameType, passesMax: number])[] = [
  ['syncBegin', 6],
  ['syncHeld', 4],
  ['syncIds', 4],
  ['syncRange', 12],
  ['syncState', 24],
  ['syncEnd', 4],
  ['stage', 16],
  ['staged', 8],
  ['stageDrop', 4],
  ['ask', 8],
  ['positions', 8],
  ['tail', 0],
  ['propose', 6],
  ['decided', 12],
  ['peerHello', 12],
  ['resume', 3],
  ['loadedPositions', 2],
  ['call', 2],
]
const LANES = ['operations', 'bulk', 'gossip', 'control'] as const

export interface AimedFaultPorts {
  readonly cluster: TestCluster
  readonly random: SeededRandom
  readonly coverage: Coverage
  /** Kills the node's process and schedules its restart, if the run can tolerate the loss of the node. */
  kill(node: TestNode): void
  say(line: string): void
}

export class AimedFaults {
  readonly #ports: AimedFaultPorts
  /** The pending faults, keyed by the frame type that triggers them. */
  readonly #aims = new Map<number, { readonly name: string; passes: number }>()
  readonly #held = new Set<Uint8Array>()

  constructor(ports: AimedFaultPorts) {
    this.#ports = ports
    ports.cluster.network.hold((frame) => {
      if (!this.#held.has(frame.body)) this.#injectIfTargeted(frame)
      return this.#held.has(frame.body)
    })
  }

  /** Prepares one more fault, to be triggered by a random frame type. */
  aim(): void {
    const [name, passesMax] = this.#pick(TARGETS)
    this.#aims.set(FrameType[name], { name, passes: this.#between(0, passesMax) })
  }

  /** Discards the faults that have not been triggered yet. */
  end(): void {
    this.#aims.clear()
  }

  #injectIfTargeted(frame: SimulatedFrame): void {
    const aim = this.#aims.get(frame.type)
    if (aim === undefined) return
    // Another cluster may share the network.
    const ends = this.#ports.cluster.nodes.filter(
      ({ nodeId }) => nodeId === frame.from || nodeId === frame.to,
    )
    if (ends.length === 0 || aim.passes-- > 0) return
    this.#aims.delete(frame.type)
    const { cluster, coverage, kill, say } = this.#ports
    const { network, time } = cluster
    const { from, to, lane, body } = frame
    const other = this.#pick(LANES)
    const victim = this.#pick(ends)
    const hold = (): void => {
      this.#held.add(body)
      time.after(this.#between(10, 900), () => {
        this.#held.delete(body)
        network.release()
      })
    }
    const [what, strike] = this.#pick<readonly [string, () => void]>([
      ['is lost with its connection', () => network.reset(from, to, lane)],
      ['is the last one of its connection', () => time.after(0, () => network.reset(from, to, lane))],
      [`meets a reset of the lane ${other}`, () => network.reset(from, to, other)],
      ['is lost with all connections', () => network.reset(from, to)],
      ['is late', hold],
      [`is the end of ${victim.nodeId}`, () => time.after(0, () => kill(victim))],
    ])
    say(`FAULT ${aim.name} from ${from} to ${to} ${what}`)
    coverage.aimed++
    strike()
  }

  #pick<T>(items: readonly T[]): T {
    return items[this.#between(0, items.length - 1)] as T
  }

  #between(min: number, max: number): number {
    return integerBetween(this.#ports.random, min, max)
  }
}
