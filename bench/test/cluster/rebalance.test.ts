/**
 * Tests how the rebalance benchmark evaluates a run: the minimum amount of data that must move, and the limits that it
 * reports as exceeded.
 */

import { describe, expect, it } from 'vitest'
import type { Epoch } from '../../../src/kernel/ids.ts'
import { createTestCluster } from '../../../src/testing/index.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import { Holdings } from '../../rebalance/holdings.ts'
import {
  brokenLimits,
  idealForJoin,
  idealForLeave,
  imbalanceOf,
  type MoveFigures,
  type PhaseFigures,
} from '../../rebalance/report.ts'

function phase(name: string, p99Us: number, errors = 0): PhaseFigures {
  const rest = { seconds: 1, reads: 1, p50Us: 1, p999Us: 1, maxMs: 1, writeP99Us: 1, lateP99Us: 1 }
  return { name, p99Us, errors, ...rest }
}

const GOOD: MoveFigures = {
  name: 'grow',
  seconds: 1,
  secondsMax: 2,
  copyingSeconds: 0.5,
  megabytesPerSecondMin: 0,
  moved: { copies: 110, bytes: 1100 },
  ideal: { copies: 100, bytes: 1000 },
  begunAnew: 0,
  imbalance: { copies: 1.06, primaries: 1.06, bytes: 1.06 },
  loads: [],
  check: 'all is well',
  isWell: true,
}

function broken(phases: readonly PhaseFigures[], move: Partial<MoveFigures> = {}): string[] {
  return brokenLimits(phases, [{ ...GOOD, ...move }], 'before', ['grow'])
}

describe('the rebalance bench', () => {
  it('computes the load imbalance and the minimum data transfer for nodes that join or leave', () => {
    expect(idealForJoin({ copies: 3 * 1024, bytes: 3000 }, 2, 5)).toEqual({ copies: 1228.8, bytes: 1200 })
    const loads = ['a', 'b', 'c'].map((nodeId, i) => ({
      nodeId,
      copies: 10 + i,
      primaries: 1,
      bytes: 100 * i,
    }))
    expect(idealForLeave(loads, ['b', 'c'])).toEqual({ copies: 23, bytes: 300 })
    expect(imbalanceOf(loads)).toEqual({ copies: 12 / 11, primaries: 1, bytes: 2 })
  })

  it('flags only the results that exceed their limits', () => {
    expect(broken([phase('before', 1000), phase('start', 90_000), phase('grow', 9999)])).toEqual([])
    expect(broken([phase('before', 6000), phase('grow', 11_999)])).toEqual([])
    expect(broken([phase('before', 6000), phase('grow', 12_001)])).toHaveLength(1)
    expect(broken([phase('before', 1000), phase('start', 1, 2)])).toEqual(['start: 2 calls failed'])
    expect(broken([], { begunAnew: 1 })).toHaveLength(1)
    expect(broken([], { moved: { copies: 100, bytes: 1101 } })).toHaveLength(1)
    expect(broken([], { imbalance: { copies: 1, primaries: 1.07, bytes: 1 } })).toHaveLength(1)
    expect(broken([], { isWell: false })).toHaveLength(1)
    expect(broken([], { seconds: 2.1 })).toHaveLength(1)
    expect(broken([], { megabytesPerSecondMin: 0.002 })).toEqual([])
    expect(broken([], { megabytesPerSecondMin: 0.003 })).toHaveLength(1)
  })

  it('counts each newly copied replica once, with the size of its partition', async () => {
    const cluster = await createTestCluster({ nodes: 4, node: { partitionCount: 4 } })
    const first = cluster.nodes[0]?.core?.dataPlane?.topology as Topology
    cluster.close()
    const holdings = new Holdings(first, 1000, 100)
    const held = first.partitions[0]?.inSync ?? []
    const other = [0, 1, 2, 3].find((node) => !held.includes(node)) as number
    const epoch = (first.epoch + 1) as Epoch
    const partitions = first.partitions.map((one, p) =>
      p === 0 ? { ...one, inSync: [...held, other] } : one,
    )
    const second = { ...first, partitions, epoch }
    holdings.observe(second, 1)
    holdings.observe(second, 2)
    const { copies, bytes } = holdings.moved
    expect(copies).toBe(1)
    expect(bytes).toBeGreaterThan(0.5 * (holdings.totalBytes / 4))
    expect(bytes).toBeLessThan(1.5 * (holdings.totalBytes / 4))
    expect(holdings.loads(second).reduce((sum, load) => sum + load.copies, 0)).toBe(13)
  })
})
