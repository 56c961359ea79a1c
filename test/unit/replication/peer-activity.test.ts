/** Whom a node hears, and who was silent too often to get primaries. */

import { describe, expect, it } from 'vitest'
import type { Incarnation } from '../../../src/kernel/ids.ts'
import { PeerActivity } from '../../../src/replication/state/cluster/peer-activity.ts'
import { makeTopology } from '../../support/topologies.ts'

const TOPOLOGY = makeTopology({ nodes: 2 })
const SILENT_AFTER_MS = 1100

/** Node 1 as node 0 hears it. */
class Bench {
  nowMs = 0
  readonly activity = new PeerActivity({ monotonicMs: () => this.nowMs, wallMs: () => 0 }, SILENT_AFTER_MS)

  constructor() {
    this.activity.adopt(undefined, TOPOLOGY)
  }

  /** Time passes in which it is heard four times a second. */
  hear(ms: number): void {
    for (const untilMs = this.nowMs + ms; this.nowMs < untilMs; this.nowMs += 250)
      this.activity.recordActivity(1, this.nowMs)
    this.activity.recordActivity(1, this.nowMs)
  }

  get isSilent(): boolean {
    return this.activity.isSilent(1, this.nowMs)
  }

  get isSteady(): boolean {
    return this.activity.isSteady(1, this.nowMs)
  }
}

describe('a process', () => {
  it('is silent once it was not heard for 1.1 s, also if it never was', () => {
    const bench = new Bench()
    bench.nowMs = 1100
    expect(bench.isSilent).toBe(false)
    bench.nowMs = 1101
    expect([bench.isSilent, bench.isSteady]).toEqual([true, false])
    bench.hear(0)
    expect(bench.isSilent).toBe(false)
  })

  it('that was never silent may get primaries at once', () => {
    const bench = new Bench()
    bench.nowMs = 1000
    bench.hear(0)
    expect(bench.isSteady).toBe(true)
  })

  it('that was silent may get primaries after 5 s, then after 10 s, and after 20 s at most', () => {
    const bench = new Bench()
    for (const waitMs of [5_000, 10_000, 20_000, 20_000, 20_000]) {
      bench.nowMs += 1200
      bench.hear(waitMs - 250)
      expect(bench.isSteady).toBe(false)
      bench.hear(250)
      expect(bench.isSteady).toBe(true)
    }
    // What was steady for ten minutes starts over.
    bench.hear(600_000)
    bench.nowMs += 1200
    bench.hear(5_000)
    expect(bench.isSteady).toBe(true)
  })

  it('that takes the place of another one has no past', () => {
    const bench = new Bench()
    bench.nowMs += 5000
    bench.hear(0)
    expect(bench.isSteady).toBe(false)
    const nodes = TOPOLOGY.nodes.map((node) => ({ ...node, incarnation: 'next' as Incarnation }))
    bench.activity.adopt(TOPOLOGY, { ...TOPOLOGY, nodes })
    expect(bench.isSteady).toBe(true)
  })
})
