/** Tests changing and dropping a job through different nodes, while one node still has an outdated view of the job. */

import { describe, expect, it, onTestFinished } from 'vitest'
import type { NodeJobs } from '../../../src/node/jobs/node-jobs.ts'
import { TestCluster } from '../../../src/testing/test-cluster.ts'
import { type JobDefinition, SPEC_LENGTH_MAX } from '../../../src/topology/jobs.ts'

const JOB: JobDefinition = {
  name: 'report',
  kind: 'probe',
  schedule: '',
  timeZone: 'UTC',
  timeLimitMs: 20_000,
  startWithinMs: 4000,
  spec: '{}',
}
const CHANGED: JobDefinition = { ...JOB, timeLimitMs: 30_000 }

interface Bench {
  readonly cluster: TestCluster
  readonly coordinator: NodeJobs
  readonly other: NodeJobs
  /** Holds back all frames to the other node, until the returned function is called. */
  holdFrames(): () => void
}

/** Starts a cluster and defines the job `JOB` in it. */
async function openBench(): Promise<Bench> {
  const cluster = new TestCluster({ nodes: 3, seed: 1 })
  onTestFinished(() => cluster.close())
  await cluster.start()
  const coordinator = cluster.nodes.find(({ nodeId, core }) => core?.control.coordinator === nodeId)?.core
    ?.jobs
  const otherNode = cluster.nodes.find(({ core }) => core?.jobs !== coordinator)
  const other = otherNode?.core?.jobs
  if (coordinator === undefined || other === undefined) throw new Error('the nodes have not started')
  await cluster.run(other.define(JOB))
  const holdFrames = (): (() => void) => cluster.network.hold(({ to }) => to === otherNode?.host.name)
  return { cluster, coordinator, other, holdFrames }
}

describe('defining a job', () => {
  it('recreates a dropped job, even on a node that has not yet learned of the drop', async () => {
    const { cluster, coordinator, other, holdFrames } = await openBench()
    const release = holdFrames()
    await cluster.run(coordinator.drop(JOB.name))
    expect(coordinator.record.jobs).toEqual([])
    expect(other.record.jobs).toMatchObject([JOB])
    const defined = other.define(CHANGED)
    release()
    await cluster.run(defined)
    expect(other.record.jobs).toMatchObject([CHANGED])
  })

  it('succeeds if another node has just made the same change', async () => {
    const { cluster, coordinator, other, holdFrames } = await openBench()
    const release = holdFrames()
    await cluster.run(coordinator.define(CHANGED))
    expect(other.record.jobs).toMatchObject([JOB])
    const defined = other.define(CHANGED)
    release()
    await cluster.run(defined)
    expect(other.record.jobs).toMatchObject([CHANGED])
  })

  it.each([JOB.name, 'new'])('refuses settings that are too long for the job "%s"', async (name) => {
    const { cluster, other } = await openBench()
    const spec = JSON.stringify({ text: 'x'.repeat(SPEC_LENGTH_MAX) })
    await expect(cluster.run(other.define({ ...JOB, name, spec }))).rejects.toMatchObject({
      code: 'INVALID_ARGUMENT',
      message: expect.stringContaining('too long'),
    })
  })
})
