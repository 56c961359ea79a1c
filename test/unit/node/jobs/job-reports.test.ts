/** Tests which node reports the result of a job run to operators, and that each result is reported once. */

import { beforeEach, describe, expect, it } from 'vitest'
import type { Incarnation, NodeId } from '../../../../src/kernel/ids.ts'
import { silentLog } from '../../../../src/kernel/log.ts'
import { JobReports } from '../../../../src/node/jobs/job-reports.ts'
import { NodeObserver } from '../../../../src/observability/observer.ts'
import { VirtualTime } from '../../../../src/testing/virtual-time.ts'
import type { EndedRun, JobsRecord } from '../../../../src/topology/jobs.ts'
import type { Topology } from '../../../../src/topology/topology.ts'

const NOTHING: JobsRecord = { jobs: [], runs: [], history: [] }

function ended(more: Partial<EndedRun> = {}): EndedRun {
  const name = { job: 'nightly', kind: 'cleanup', atMs: 1000, isManual: false, isDryRun: false }
  const how = { outcome: 'failed', nodeId: 'a', attempt: 1, startedMs: 1000, endedMs: 2000 } as const
  return { ...name, ...how, count: 1, result: 'no room', ...more }
}

class Node {
  readonly observer: NodeObserver
  readonly #reports: JobReports

  constructor(nodeId: string) {
    this.observer = new NodeObserver(nodeId, new VirtualTime())
    const self = { nodeId: nodeId as NodeId, incarnation: 'x' as Incarnation }
    this.#reports = new JobReports(silentLog, this.observer, self)
  }

  adopted(
    before: JobsRecord | undefined,
    after: JobsRecord,
    driver: string | undefined,
    down: string[],
  ): void {
    const nodes = ['a', 'b', 'c'].map((nodeId) => ({
      nodeId,
      state: down.includes(nodeId) ? 'failed' : 'active',
    }))
    this.#reports.adopted(before, { nodes, jobs: after } as unknown as Topology, driver)
  }

  get reported(): string[] {
    return this.observer.events.list().map(({ kind, count }) => `${kind} ${count}`)
  }

  runs(result: string): number {
    const samples = this.observer.counters.of('ringcache_job_runs_total')
    return samples.find(({ labels }) => labels['result'] === result)?.value ?? 0
  }
}

describe('reporting the results of job runs', () => {
  let nodes: Node[] = []
  let record: JobsRecord | undefined
  beforeEach(() => {
    nodes = ['a', 'b', 'c'].map((nodeId) => new Node(nodeId))
    record = NOTHING
  })
  /** Makes all nodes adopt a topology with this job history. */
  const learn = (history: readonly EndedRun[], { driver = 'b', down = [] as string[] } = {}): void => {
    const after = { ...NOTHING, history }
    for (const node of nodes) node.adopted(record, after, driver, down)
    record = after
  }
  const reported = (): string[][] => nodes.map((node) => node.reported)

  it('the node that ran the job raises one event', () => {
    learn([ended()])
    learn([ended(), ended({ atMs: 5000, outcome: 'done', nodeId: 'c' })])
    expect(reported()).toEqual([['job.failed 1'], [], []])
    expect(nodes.map((node) => node.runs('failed'))).toEqual([1, 0, 0])
    expect(nodes.map((node) => node.runs('done'))).toEqual([0, 0, 1])
    expect(nodes[0]?.observer.events.list()[0]).toMatchObject({
      message: 'nightly failed on a: no room',
      details: { job: 'nightly', kind: 'cleanup', ranOn: 'a' },
    })
  })

  it('the scheduling node raises the event if the node that ran the job is down', () => {
    nodes.shift()
    learn([ended()], { driver: 'c', down: ['a'] })
    expect(reported()).toEqual([[], ['job.failed 1']])
  })

  it('repeated failures share one event until a run succeeds on any node', () => {
    learn([1, 2, 3].map((atMs) => ended({ atMs })))
    expect(reported()).toEqual([['job.failed 3'], [], []])
    learn([ended({ atMs: 4, outcome: 'done', nodeId: 'c' })])
    learn([ended({ atMs: 5 })])
    expect(reported()).toEqual([['job.failed 3', 'job.failed 1'], [], []])
    expect(nodes[0]?.runs('failed')).toBe(4)
  })

  it('a cancelled run or a dry run raises no event', () => {
    learn([ended({ outcome: 'cancelled' }), ended({ atMs: 7, isDryRun: true })])
    expect(reported()).toEqual([[], [], []])
    expect(nodes[0]?.runs('cancelled')).toBe(1)
    expect(nodes[0]?.runs('failed')).toBe(0)
  })

  it('the scheduling node reports and counts missed runs', () => {
    const missed = { outcome: 'missed', nodeId: '', result: 'too late' } as const
    learn([ended({ ...missed, count: 2 })])
    // The same history entry now covers five missed runs instead of two.
    learn([ended({ ...missed, count: 5, endedMs: 9000 })])
    expect(reported()).toEqual([[], ['job.missed 2'], []])
    const [sample] = nodes[1]?.observer.counters.of('ringcache_job_runs_missed_total') ?? []
    expect(sample).toEqual({ labels: { kind: 'cleanup' }, value: 5 })
    expect(nodes[1]?.observer.events.list()[0]?.details).toMatchObject({ times: 5, toMs: 9000 })
  })

  it('a node does not report runs that ended before it first saw the job history', () => {
    record = undefined
    learn([ended()])
    expect(reported()).toEqual([[], [], []])
    expect(nodes[0]?.runs('failed')).toBe(0)
  })
})
