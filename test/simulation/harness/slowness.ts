/** Slows down the connections, disks and event loops of a run's machines for a period of time. */

import { integerBetween, type SeededRandom, uniform } from '../../../src/kernel/random.ts'
import type { Timer } from '../../../src/kernel/scheduler.ts'
import type { TestCluster, TestNode } from '../../../src/testing/test-cluster.ts'
import type { RunLog } from './run-log.ts'

export interface Speeds {
  /** The time that it takes to open a new connection. */
  readonly openingMs: number
  /** The factor by which disks are slower than a normal disk, which syncs in 0.5 to 4 ms. */
  readonly diskSlowness: number
  /** If set, each event loop alternates between stalling for `stillMs` and running for `runsMs`. */
  readonly stalls: readonly [stillMs: number, runsMs: number] | undefined
}

export const FAST: Speeds = { openingMs: 0, diskSlowness: 1, stalls: undefined }

/** Stall patterns that model a tenth of a CPU core, a busy machine, and long garbage collection pauses. */
const STALLS = [
  [90, 10],
  [300, 200],
  [700, 1500],
] as const

export function drawSpeeds(random: SeededRandom): Speeds {
  const sometimes = <T>(list: readonly T[]): T | undefined =>
    uniform(random) < 0.25 ? list[integerBetween(random, 0, list.length - 1)] : undefined
  return {
    openingMs: sometimes([300, 1200, 2500]) ?? 0,
    diskSlowness: sometimes([10, 50, 200]) ?? 1,
    stalls: sometimes(STALLS),
  }
}

export class Slowness {
  /** The nodes that another fault keeps paused. The end of a stall does not resume them. */
  readonly spared: Set<TestNode> = new Set()
  readonly #cluster: TestCluster
  readonly #random: SeededRandom
  readonly #stalled = new Set<TestNode>()
  readonly #log: RunLog
  #speeds = FAST
  #limit: Timer | undefined
  /** Identifies the current slow period. `end` increments it, which disables the timers of that period. */
  #spell = 0

  constructor(cluster: TestCluster, random: SeededRandom, log: RunLog) {
    this.#log = log
    this.#cluster = cluster
    this.#random = random
  }

  get diskSlowness(): number {
    return this.#speeds.diskSlowness
  }

  /** Applies `speeds` to the current nodes. The event loops of nodes that join later do not stall. */
  begin(speeds: Speeds, forMs?: number): void {
    this.#log.say(`SLOWNESS ${JSON.stringify(speeds)}`)
    if (forMs !== undefined) this.#limit = this.#cluster.time.after(forMs, () => this.end())
    this.#set(speeds)
    for (const node of this.#cluster.nodes) this.#stallLater(node)
  }

  end(): void {
    this.#limit?.cancel()
    this.#spell++
    this.#set(FAST)
    for (const node of this.#stalled) this.#resume(node)
  }

  #set(speeds: Speeds): void {
    this.#speeds = speeds
    this.#cluster.network.openingMs = speeds.openingMs
    for (const { disk } of this.#cluster.nodes) disk.slowness = speeds.diskSlowness
  }

  #stallLater(node: TestNode): void {
    const { time } = this.#cluster
    const { stalls } = this.#speeds
    if (stalls === undefined) return
    const [stillMs, runsMs] = stalls
    const spell = this.#spell
    time.after(runsMs * (0.5 + uniform(this.#random)), () => {
      if (spell !== this.#spell) return
      if (!node.host.paused) {
        node.host.pause()
        this.#stalled.add(node)
      }
      time.after(stillMs, () => {
        if (spell !== this.#spell) return
        this.#resume(node)
        this.#stallLater(node)
      })
    })
  }

  #resume(node: TestNode): void {
    if (this.#stalled.delete(node) && !this.spared.has(node)) node.host.resume()
  }
}
