/**
 * Scripted fault scenarios for quorums and in-sync sets. Every set of replicas that may take over must hold every
 * acknowledged write.
 */

import { DEFAULT_REGION } from '../../../src/control/node-options.ts'
import { text } from '../../support/clusters/cluster-bench.ts'
import { type RuleBench, type Schedule, schedule } from './schedule.ts'

/** Kills machine `lost`. If another replica is allowed to take over, checks that it has the acknowledged write. */
async function takenOver(bench: RuleBench, lost: number): Promise<string | undefined> {
  bench.die(lost)
  await bench.time.advance(3000)
  const next = bench.primaryOf()
  if (next < 0 || !bench.serves(next)) return undefined
  const found = await bench.read(next, 'k')
  return found === 'v' ? undefined : `the acknowledged write is gone: ${found}`
}

export const SET_SCHEDULES: readonly Schedule[] = [
  schedule(
    'a write that waits for the last follower is not acknowledged when that follower leaves',
    ['last-copy-acknowledges-nothing'],
    { replicas: 2, region: { minInSync: 2 } },
    async (bench) => {
      const client = await bench.client(0)
      await bench.write(client, 'j', 'v')
      bench.cut(0, 1)
      const write = client.set('k', text('v'))
      await bench.time.advance(100)
      bench.die(1)
      return bench.noted(await bench.run(write)) ? 'a single copy has acknowledged a write' : undefined
    },
  ),
  schedule(
    'a quorum is a majority of the in-sync set, without learners',
    ['learner-not-counted', 'set-majority'],
    { nodes: 4 },
    async (bench) => {
      const client = await bench.client(0)
      await bench.write(client, 'j', 'v', { durability: 3 })
      bench.register.refuses = (transform) => transform.kind === 'LearnerPromoted'
      bench.addLearner(3)
      await bench.waitFor(() => bench.entriesOf(3) === 1)
      await bench.time.advance(300)
      bench.cut(0, 1)
      bench.cut(0, 2)
      if (!(await bench.write(client, 'k', 'v'))) return undefined
      return takenOver(bench, 0)
    },
  ),
  schedule(
    'a replica counts towards the quorum size until its removal from the in-sync set is committed',
    ['shrink-after-commit'],
    { nodes: 5, replicas: 4 },
    async (bench) => {
      const client = await bench.client(0)
      bench.register.refuses = ({ kind }) => kind === 'InSyncShrunk' || kind === 'SilentRemoved'
      bench.cut(0, 2)
      bench.cut(0, 3)
      await bench.time.advance(1800)
      if (!(await bench.write(client, 'k', 'v'))) return undefined
      // The removal of the two cut-off replicas was never committed, so they may take over although they lack the
      // write.
      bench.die(0)
      return takenOver(bench, 1)
    },
  ),
  schedule(
    'acknowledgements from an older epoch do not count in the current epoch',
    ['acks-per-epoch'],
    {},
    async (bench) => {
      const client = await bench.client(0)
      await bench.time.advance(300)
      // Create a region without telling machine 1, so that machine 1 must refuse the region's log records. Then pause
      // machine 1, so that it reads these records at the same time as the primary's query for the next epoch.
      bench.register.reaches = (host) => host.name === 'n0'
      bench.commit({ kind: 'RegionCreated', region: { ...DEFAULT_REGION, name: 'late', group: 'default' } })
      await bench.time.advance(300)
      bench.cut(0, 2)
      bench.hosts[1]?.pause()
      const waiting = client.set('k', text('v'), { regionId: 1, timeoutMs: 600 })
      await bench.time.advance(20)
      const member = { partition: 0, partitionEpoch: bench.epoch, node: bench.positionOf(2) }
      bench.commit({ kind: 'InSyncShrunk', members: [member] })
      await bench.time.advance(300)
      bench.register.reaches = () => false
      bench.hosts[1]?.resume()
      if (!bench.noted(await bench.run(waiting))) return undefined
      bench.die(0)
      bench.register.reaches = () => true
      const next = bench.primaryOf()
      await bench.waitFor(() => bench.serves(next))
      const found = await bench.read(next, 'k', 1)
      return found === 'v' ? undefined : `the acknowledged write is gone: ${found}`
    },
  ),
  schedule(
    'a new in-sync set holds the acknowledged writes of every earlier in-sync set',
    ['unsettled-sets'],
    { nodes: 5 },
    async (bench) => {
      const client = await bench.client(0)
      bench.cut(0, 1)
      if (!(await bench.write(client, 'k', 'v'))) throw new Error('two of three did not acknowledge')
      bench.die(2)
      await bench.time.advance(200)
      return takenOver(bench, 0)
    },
  ),
  schedule(
    'earlier in-sync sets still count until a quorum holds every write that they may have acknowledged',
    ['settle-after-quorum'],
    { nodes: 5 },
    async (bench) => {
      const client = await bench.client(0)
      bench.network.cut('n0', 'n1')
      if (!(await bench.write(client, 'k', 'v'))) throw new Error('two of three did not acknowledge')
      bench.die(0)
      // Make node 2 the primary, and cut it off from node 1 as soon as it begins to serve.
      bench.moveTo(2)
      bench.onEvent = () => {
        if (bench.serves(2)) bench.cut(2, 1)
      }
      await bench.waitFor(() => bench.serves(2))
      await bench.time.advance(300)
      bench.onEvent = undefined
      return takenOver(bench, 2)
    },
  ),
]
