/** Tests how a node tracks which peers are silent, and which peers were silent too recently to become primaries. */

import { describe, expect, it } from 'vitest'
import type { Incarnation } from '../../../src/kernel/ids.ts'
import { PeerActivity } from '../../../src/replication/state/cluster/peer-activity.ts'
import { makeTopology } from '../../support/clusters/topologies.ts'

const TOPOLOGY = makeTopology({ nodes: 2 })
const SILENT_AFTER_MS = 1100

/** Tracks the activity of node 1 as seen from node 0. */
class Bench {
  nowMs = 0
  readonly activity = new PeerActivity({ monotonicMs: () => this.nowMs, wallMs: () => 0 }, SILENT_AFTER_MS)

  constructor() {
    this.activity.adopt(undefined, TOPOLOGY)
  }

  /** Advances the time by `ms`, while node 1 sends a message four times a second. */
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

describe('a peer process', () => {
  it('counts as silent after 1.1 s without a message, even if it never sent any', () => {
    const bench = new Bench()
    bench.nowMs = 1100
    expect(bench.isSilent).toBe(false)
    bench.nowMs = 1101
    expect([bench.isSilent, bench.isSteady]).toEqual([true, false])
    bench.hear(0)
    expect(bench.isSilent).toBe(false)
  })

  it('may become a primary at once if it has never been silent', () => {
    const bench = new Bench()
    bench.nowMs = 1000
    bench.hear(0)
    expect(bench.isSteady).toBe(true)
  })

  it('may become a primary only 5 s after a silence, or up to 20 s after repeated silences', () => {
    const bench = new Bench()
    for (const waitMs of [5_000, 10_000, 20_000, 20_000, 20_000]) {
      bench.nowMs += 1200
      bench.hear(waitMs - 250)
      expect(bench.isSteady).toBe(false)
      bench.hear(250)
      expect(bench.isSteady).toBe(true)
    }
    // Ten minutes without silence reset the wait to 5 s.
    bench.hear(600_000)
    bench.nowMs += 1200
    bench.hear(5_000)
    expect(bench.isSteady).toBe(true)
  })

  it('does not inherit the silences of its previous incarnation after a restart', () => {
    const bench = new Bench()
    bench.nowMs += 5000
    bench.hear(0)
    expect(bench.isSteady).toBe(false)
    const nodes = TOPOLOGY.nodes.map((node) => ({ ...node, incarnation: 'next' as Incarnation }))
    bench.activity.adopt(TOPOLOGY, { ...TOPOLOGY, nodes })
    expect(bench.isSteady).toBe(true)
  })
})
