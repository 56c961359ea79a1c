import { describe, expect, it } from 'vitest'
import { FailureReports } from '../../../src/control/failure-reports.ts'
import type { Liveness, LivenessVerdict } from '../../../src/membership/liveness.ts'
import type { TopologyChange } from '../../../src/topology/changes.ts'
import { makeTopology } from '../../support/clusters/topologies.ts'

class Verdicts implements Liveness {
  readonly verdicts = new Map<string, LivenessVerdict>()
  readonly proven = new Set<string>()

  verdict(nodeId: string): LivenessVerdict {
    return this.verdicts.get(nodeId) ?? 'alive'
  }

  isProvenDead(nodeId: string): boolean {
    return this.proven.has(nodeId)
  }
}

const failed = (changes: readonly TopologyChange[]): string[] =>
  changes.map((change) => (change.kind === 'NodeFailed' ? change.process.nodeId : change.kind))

describe('FailureReports', () => {
  const topology = makeTopology({ nodes: 3 })

  /**
   * Returns the `FailureReports` of node n0, once n0 has been in contact with the consensus voters for `contactForMs`.
   */
  function watching(contactForMs: number): { watch: FailureReports; liveness: Verdicts; nowMs: number } {
    const liveness = new Verdicts()
    const watch = new FailureReports(liveness, 500)
    for (let ms = 0; ms <= contactForMs; ms += 100) watch.observe(ms, ms)
    return { watch, liveness, nowMs: contactForMs }
  }

  it('reports a node as failed at once if the node is proven dead or has left', () => {
    const { watch, liveness } = watching(0)
    liveness.verdicts.set('n1', 'dead').set('n2', 'left')
    liveness.proven.add('n1')
    expect(failed(watch.reports(topology, 0, 0))).toEqual(['n1', 'n2'])
  })

  it('gives a presumed-dead node a short time to prove that it is alive', () => {
    const { watch, liveness, nowMs } = watching(2000)
    liveness.verdicts.set('n1', 'dead')
    expect(watch.reports(topology, 0, nowMs)).toEqual([])
    expect(failed(watch.reports(topology, 0, nowMs + 600))).toEqual(['n1'])
    liveness.verdicts.set('n1', 'alive')
    expect(watch.reports(topology, 0, nowMs + 700)).toEqual([])
    liveness.verdicts.set('n1', 'dead')
    expect(watch.reports(topology, 0, nowMs + 800)).toEqual([])
  })

  it('reports no deaths while this node is isolated, or right after it reconnects', () => {
    const { watch, liveness } = watching(2000)
    liveness.verdicts.set('n1', 'dead').set('n2', 'dead')
    // The last confirmed contact with the voters was at 2 s.
    for (let ms = 2000; ms <= 8000; ms += 100) {
      watch.observe(2000, ms)
      if (ms > 4100) expect(watch.reports(topology, 0, ms)).toEqual([])
    }
    watch.observe(8100, 8100)
    expect(watch.reports(topology, 0, 8100)).toEqual([])
    watch.observe(9700, 9700)
    expect(failed(watch.reports(topology, 0, 9700))).toEqual(['n1', 'n2'])
  })

  it('reports nothing if this node is not up, or if the dead node is already marked as failed', () => {
    const { watch, liveness } = watching(5000)
    liveness.verdicts.set('n1', 'left')
    expect(watch.reports(topology, -1, 5000)).toEqual([])
    const after = {
      ...topology,
      nodes: topology.nodes.map((node, i) => (i === 1 ? { ...node, state: 'failed' as const } : node)),
    }
    expect(watch.reports(after, 0, 5000)).toEqual([])
  })

  it('votes against marking a node as failed while the local failure detector considers that node alive', () => {
    const { watch, liveness } = watching(0)
    const [, node] = topology.nodes
    if (node === undefined) throw new Error('no node')
    const change: TopologyChange = { kind: 'NodeFailed', process: node }
    expect(watch.approves(change)).toBe(false)
    liveness.verdicts.set('n1', 'suspect')
    expect(watch.approves(change)).toBe(true)
    expect(watch.approves({ kind: 'RingPaused', paused: true })).toBe(true)
  })

  describe('after a failed process has rejoined the topology', () => {
    const failedTopology = {
      ...topology,
      nodes: topology.nodes.map((node, i) => (i === 1 ? { ...node, state: 'failed' as const } : node)),
    }
    const change = { kind: 'NodeFailed', process: topology.nodes[1] } as TopologyChange

    /**
     * Sets up a node n1 that was declared dead, marked as failed, and readmitted 2 s later. Its liveness verdict is
     * still `dead`.
     */
    function afterReadmission(): { watch: FailureReports; liveness: Verdicts; nowMs: number } {
      const { watch, liveness, nowMs } = watching(5000)
      liveness.verdicts.set('n1', 'dead')
      watch.reports(topology, 0, nowMs)
      expect(failed(watch.reports(topology, 0, nowMs + 600))).toEqual(['n1'])
      expect(watch.approves(change)).toBe(true)
      watch.reports(failedTopology, 0, nowMs + 700)
      return { watch, liveness, nowMs: nowMs + 2700 }
    }

    it('ignores a "dead" verdict that the failure detector gave before the process rejoined', () => {
      const { watch, nowMs } = afterReadmission()
      for (let ms = 0; ms <= 5000; ms += 100) {
        watch.observe(nowMs + ms, nowMs + ms)
        expect(watch.reports(topology, 0, nowMs + ms)).toEqual([])
        expect(watch.approves(change)).toBe(false)
      }
    })

    it.each<LivenessVerdict>(['alive', 'suspect'])(
      'reports a new failure if the failure detector\'s verdict changes to %s and back to "dead"',
      (between) => {
        const { watch, liveness, nowMs } = afterReadmission()
        watch.reports(topology, 0, nowMs)
        liveness.verdicts.set('n1', between)
        watch.reports(topology, 0, nowMs + 100)
        expect(watch.approves(change)).toBe(false)
        liveness.verdicts.set('n1', 'dead')
        expect(watch.reports(topology, 0, nowMs + 200)).toEqual([])
        expect(watch.approves(change)).toBe(true)
        expect(failed(watch.reports(topology, 0, nowMs + 800))).toEqual(['n1'])
      },
    )

    it('reports the process at once if it is proven dead', () => {
      const { watch, liveness, nowMs } = afterReadmission()
      watch.reports(topology, 0, nowMs)
      liveness.proven.add('n1')
      expect(failed(watch.reports(topology, 0, nowMs))).toEqual(['n1'])
      expect(watch.approves(change)).toBe(true)
    })
  })
})
