/**
 * Scripted fault scenarios for leases and linearizable reads. A new primary waits until the old primary's lease has
 * expired, and no node returns data that another primary may have changed.
 */

import { shown, text } from '../../support/clusters/cluster-bench.ts'
import { ReplicaCluster } from '../../support/replicas/replica-cluster.ts'
import { LINEARIZABLE, type RuleBench, type Schedule, schedule } from './schedule.ts'

const UNANSWERABLE = 'a linearizable read was answered'

/** Recreates the partition empty on machine 1, while the partition's only replica is cut off but still alive. */
async function startsOver(bench: RuleBench): Promise<string | undefined> {
  await bench.time.advance(300)
  bench.isolate(0)
  bench.fail(bench.node(0))
  bench.invariants.lossAllowed = true
  bench.recover(1)
  return bench.overlaps(1, 0, 5000)
}

/**
 * Suspends the primary's machine and cuts it off from the other machines. When the machine resumes, another node has
 * taken over, but the old primary's monotonic clock has not advanced. Both nodes may then hold a lease. That is not
 * counted as a violation here, because leases depend on working clocks.
 */
async function runWithSuspendedPrimary(
  broken: Parameters<Schedule['run']>[0],
  pauseMs: number,
  wallGoesOn: boolean,
): Promise<string | undefined> {
  const cluster = new ReplicaCluster({
    network: { slowShare: 0 },
    ...(broken === undefined ? {} : { brokenRules: broken }),
  })
  try {
    await cluster.start()
    const old = await cluster.client(0)
    await cluster.run(old.set('k', text('v'), { durability: 3 }))
    await cluster.time.advance(600)
    cluster.cut(0, 1)
    cluster.cut(0, 2)
    const [machine] = cluster.hosts
    machine?.suspend()
    cluster.fail(cluster.node(0))
    const next = cluster.primaryOf()
    await cluster.time.advance(pauseMs)
    machine?.resume()
    if (wallGoesOn) machine?.jumpWallClock(pauseMs)
    await cluster.waitFor(() => cluster.replica(next)?.role === 'primary')
    await cluster.run((await cluster.client(next)).set('k', text('w')))
    let answer: string | undefined
    void old.get('k', LINEARIZABLE).then((result) => {
      answer = shown(result)
    })
    await cluster.time.advance(300)
    return answer === 'v' ? `${UNANSWERABLE} with what was overwritten before it` : undefined
  } finally {
    cluster.close()
  }
}

export const LEASE_SCHEDULES: readonly Schedule[] = [
  schedule(
    'a new primary waits until the lease of the old primary has expired',
    ['lease-own-grant', 'lease-needs-grants', 'takeover-waits-for-leases', 'proven-dead-by-process'],
    { replicas: 2 },
    async (bench) => {
      await bench.time.advance(600)
      bench.cut(0, 1)
      bench.holdDead(0)
      return bench.overlaps(1, 0, 1500)
    },
  ),
  schedule(
    'a lease is timed from when the primary sent its frame, not from the acknowledgement',
    ['lease-from-send'],
    { replicas: 2 },
    async (bench) => {
      bench.network.delay('n1', 'n0', 600)
      await bench.time.advance(2000)
      // Cut the two directions 590 ms apart. The last acknowledgements then still arrive, 600 ms after they were sent,
      // but later frames do not.
      bench.network.cut('n0', 'n1')
      await bench.time.advance(590)
      bench.network.cut('n1', 'n0')
      bench.holdDead(0)
      return bench.overlaps(1, 0, 2500)
    },
  ),
  schedule(
    'leases do not overlap when clocks drift by up to 5 %',
    ['lease-ends-early'],
    { replicas: 2 },
    async (bench) => {
      bench.hosts[0]?.setClockRate(0.955)
      bench.hosts[1]?.setClockRate(1.045)
      await bench.time.advance(423)
      bench.cut(0, 1)
      bench.holdDead(0)
      return bench.overlaps(1, 0, 1500)
    },
  ),
  schedule(
    'a primary without followers needs a lease from the voters, and recovery waits for that lease to expire',
    ['lone-primary-needs-voters', 'recovered-waits'],
    { replicas: 1 },
    startsOver,
  ),
  schedule(
    'a linearizable read waits until a quorum holds the pending write',
    ['read-waits-for-commit'],
    {},
    async (bench) => {
      const client = await bench.client(0)
      await bench.write(client, 'k', 'v', { durability: 3 })
      await bench.time.advance(600)
      bench.network.cut('n0', 'n1')
      bench.network.cut('n0', 'n2')
      await bench.run(client.delete('k', { durability: 1 }))
      // Check a lease-based read, which only the rule under test can delay. The other kind of linearizable read contacts
      // the followers, which would usually commit the pending write and so hide the bug.
      return bench.answersAtOnce(0) ? `${UNANSWERABLE} with what no quorum holds` : undefined
    },
  ),
  schedule(
    'a primary without a lease answers a read only after a new confirmation from a quorum',
    ['confirm-after-arrival', 'read-under-lease'],
    { replicas: 2 },
    async (bench) => {
      const client = await bench.client(0)
      await bench.write(client, 'k', 'v', { durability: 3 })
      // Delay the acknowledgements so much that the lease they grant has already expired when they arrive.
      bench.network.delay('n1', 'n0', 920)
      await bench.time.advance(3000)
      bench.network.cut('n0', 'n1')
      await bench.time.advance(30)
      const answer = await bench.answerWithin(client, 'k', 300)
      return answer === undefined ? undefined : `${UNANSWERABLE}, and others may have gone on`
    },
  ),
  {
    what: 'a machine that was suspended returns no stale value',
    rules: ['confirm-despite-lease'],
    run: (broken) => runWithSuspendedPrimary(broken, 5000, false),
  },
  {
    what: 'a machine whose monotonic clock stood still too briefly to be noticed returns no stale value',
    rules: ['confirm-despite-lease'],
    run: (broken) => runWithSuspendedPrimary(broken, 450, true),
  },
]
