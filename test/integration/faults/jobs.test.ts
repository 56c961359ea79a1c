import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import type { EndedRunMessage, ListJobsReply } from '../../../src/wire/services/admin.ts'
import { startNodeProcesses } from '../../harness/node-processes.ts'
import { ObservedNode } from '../../support/clusters/observed-node.ts'
import { resultOf } from '../../support/processes/commands.ts'
import { PATIENT, until } from '../../support/runner/patience.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

/**
 * How many times the test kills a node. By default each node is killed once; set `RINGCACHE_KILLS=30` for a longer
 * test. The simulation tests of jobs cover every moment at which a node can die.
 */
const KILLS = Number(process.env['RINGCACHE_KILLS'] ?? 3)
const OPTIONS = {
  replication: { partitions: 64 },
  maintenance: {
    schedule: '* * * * * *',
    startWithin: '3s',
    tasks: [{ type: 'cleanup', olderThan: '1h' }],
  },
}

/** Waits until the cluster could survive the loss of another node. */
async function untilSafe(addresses: readonly string[], restarted: string): Promise<void> {
  using observed = new ObservedNode(addresses.find((address) => address !== restarted) as string)
  await expect.poll(() => observed.admin.clusterSafe({}), { interval: 200 }).toMatchObject({ safe: true })
}

describe('a job that is scheduled every second', () => {
  it('each run either happens once or is reported as missed, whichever node is killed', async () => {
    await using processes = await startNodeProcesses(9600, 3, OPTIONS)
    const { addresses, nodes } = processes
    const ended = new Map<number, string>()
    const missed: EndedRunMessage[] = []
    const problems: string[] = []
    const collectHistory = async (): Promise<void> => {
      for (const run of await resultOf<EndedRunMessage[]>(addresses, 'jobs', 'history')) {
        if (run.outcome === 'missed') {
          const known = missed.findIndex(({ atMs }) => atMs === run.atMs)
          if (known < 0) missed.push(run)
          else missed[known] = run
          continue
        }
        const text = `${run.outcome} on ${run.nodeId}, attempt ${run.attempt}`
        const before = ended.get(run.atMs)
        if (before !== undefined && before !== text) problems.push(`${run.atMs}: ${before} and ${text}`)
        ended.set(run.atMs, text)
      }
    }
    let lastKillMs = 0
    for (let kill = 0; kill < KILLS; kill++) {
      // Kill the nodes in rotation, because each node schedules or executes some of the runs.
      const victim = nodes[kill % nodes.length]
      if (victim === undefined) throw new Error('three nodes')
      // Vary the delay, so that each node is killed at a different point of the schedule. The node then stays down for
      // a few runs of the job.
      await sleep(1500 + 137 * kill)
      await processes.kill(victim.id)
      lastKillMs = Date.now()
      await sleep(2500)
      await collectHistory()
      processes.start(victim.id)
      await untilSafe(addresses, victim.address)
      await collectHistory()
    }
    const lastStartMs = Date.now()
    await until(async () => {
      await collectHistory()
      return Math.max(...ended.keys()) > Math.max(lastStartMs, Math.min(...ended.keys()) + KILLS * 5000)
    }, 500)
    const { jobs } = await resultOf<ListJobsReply>(addresses, 'jobs', 'list')
    expect(problems).toEqual([])

    const [first = 0] = [...ended.keys()].sort((a, b) => a - b)
    const last = Math.max(...ended.keys())
    expect((last - first) / 1000).toBeGreaterThan(KILLS * 5)
    const wrong: string[] = []
    for (let at = first; at <= last; at += 1000) {
      const times = missed.filter((run) => run.atMs <= at && at <= run.endedMs).length
      if (times + (ended.has(at) ? 1 : 0) !== 1)
        wrong.push(`${new Date(at).toISOString()}: ${ended.get(at) ?? 'no run'}, missed ${times} times`)
    }
    expect(wrong).toEqual([])
    expect(jobs[0]?.done).toBeGreaterThan(KILLS * 2)
    // A job run that was interrupted by the death of its node must no longer be listed as running.
    const { runs } = await resultOf<ListJobsReply>(addresses, 'jobs', 'list')
    expect(runs.filter((run) => run.startedMs < lastKillMs)).toEqual([])
  })
})

describe('scheduled backups', () => {
  it('the cluster keeps making backups and deleting old backups when a node is killed', async () => {
    const folder = folderForTest()
    await using processes = await startNodeProcesses(9610, 3, {
      replication: { partitions: 64 },
      backup: {
        schedule: '*/3 * * * * *',
        keep: 2,
        storage: { type: 'directory', path: folder },
      },
    })
    const { addresses, nodes } = processes
    await using cache = await connect({ ...PATIENT, nodes: addresses })
    await cache.mset(Array.from({ length: 2000 }, (_, i) => [`k${i}`, 'v'.repeat(500)] as const))
    const rateless = (await resultOf<ListJobsReply>(addresses, 'jobs', 'list')).jobs[0]
    expect(rateless?.definition).toMatchObject({ name: 'backup', kind: 'backup', spec: '{"keep":2}' })
    for (const victim of nodes) {
      // Keep the node up for about one period of the backup schedule, and then down for another period.
      await sleep(2900)
      await processes.kill(victim.id)
      await sleep(3000)
      processes.start(victim.id)
      await untilSafe(addresses, victim.address)
    }
    using observed = new ObservedNode(addresses[0] as string)
    const done = async (): Promise<number> =>
      (await observed.admin.jobHistory({ name: 'backup' })).runs.filter(({ outcome }) => outcome === 'done')
        .length
    await expect.poll(done, { interval: 200 }).toBeGreaterThan(3)
    await resultOf(addresses, 'backup', 'schedule', '--never')
    const underWay = async (): Promise<number> => (await observed.admin.listJobs({})).runs.length
    await expect.poll(underWay, { interval: 200 }).toBe(0)
    const runs = await resultOf<EndedRunMessage[]>(addresses, 'jobs', 'history', 'backup')
    expect(runs.filter(({ outcome }) => outcome === 'failed')).toEqual([])
    const backups = await resultOf<{ name: string; state: string }[]>(addresses, 'backup', 'list')
    const complete = backups.filter(({ state }) => state === 'complete')
    // The two newest backups are kept. A third may remain if the node that ran the last backup died before deleting old
    // backups.
    expect(complete.length).toBeGreaterThanOrEqual(2)
    expect(complete.length).toBeLessThanOrEqual(3)
    for (const { name } of complete) await resultOf(addresses, 'backup', 'verify', name)
  })
})
