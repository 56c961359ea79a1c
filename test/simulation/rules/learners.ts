/**
 * Scripted fault scenarios for learners (nodes that are still receiving a copy of a partition). A learner does not
 * count as a replica until it holds all data, and the data that it held before is never trusted.
 */

import type { Epoch } from '../../../src/kernel/ids.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { text } from '../../support/clusters/cluster-bench.ts'
import { type Schedule, schedule } from './schedule.ts'

export const LEARNER_SCHEDULES: readonly Schedule[] = [
  schedule(
    'a learner replaces its diverged data with the data of its primary',
    ['unverified-replaced', 'learner-forgets'],
    {},
    async (bench) => {
      const client = await bench.client(0)
      for (let i = 0; i < 20; i++) await bench.write(client, `k${i}`, 'v')
      await bench.time.advance(10)
      bench.cut(0, 1)
      bench.cut(0, 2)
      for (let i = 0; i < 9; i++) await bench.run(client.set(`k${i}`, text('lost'), { durability: 1 }))
      bench.fail(bench.node(0))
      const next = bench.primaryOf()
      await bench.waitFor(() => bench.serves(next))
      bench.network.healAll()
      bench.rejoin(0)
      await bench.waitFor(() => bench.record.unsettled.length === 0)
      bench.addLearner(0)
      const again = await bench.client(next)
      for (let i = 0; i < 5; i++) await bench.write(again, `k${i + 10}`, 'w')
      await bench.time.advance(3000)
      if (!bench.inSync.includes(0)) return 'the learner was not brought up'
      return bench.digestOf(0) === bench.digestOf(next)
        ? undefined
        : `n0 is in sync and holds ${bench.digestOf(0)}, its primary ${bench.digestOf(next)}`
    },
  ),
  schedule(
    'a learner replaces entries whose version differs from the version on the primary',
    ['listed-by-version'],
    {},
    async (bench) => {
      const keys = Array.from({ length: 20 }, (_, i) => `k${i}`)
      const client = await bench.client(0)
      for (const key of keys) await bench.write(client, key, 'old', { durability: 3 })
      bench.fail(bench.node(2))
      for (const key of keys) await bench.write(client, key, 'new')
      bench.rejoin(2)
      await bench.waitFor(() => bench.record.unsettled.length === 0)
      let hasListed = false
      bench.network.onDelivery = (_from, _to, body) => {
        hasListed ||= body[0] === FrameType.syncHeld
      }
      bench.addLearner(2)
      await bench.time.advance(1000)
      if (!hasListed) throw new Error('the learner has listed nothing')
      // Treat a missing promotion as a failure. If the new replica had kept old values, its digest would never match the
      // primary's, so it would never join the in-sync set.
      if (!bench.inSync.includes(2)) return 'the learner was not brought up'
      return bench.contentOf(2) === bench.contentOf(0) ? undefined : 'n2 is in sync and holds other values'
    },
  ),
  schedule(
    'a learner keeps no outdated value when expiry times change and the primary dies during the copy',
    ['unverified-touch-drops'],
    { network: { slowShare: 0, latencyMaxMs: 10 } },
    async (bench) => {
      const keys = Array.from({ length: 200 }, (_, i) => `k${i}`)
      // Pad the values, so that the copy is far from complete when the primary dies.
      const rest = '-'.repeat(30_000)
      const client = await bench.client(0)
      for (const key of keys) await bench.write(client, key, `old${rest}`)
      await bench.time.advance(20)
      bench.fail(bench.node(2))
      for (const key of keys) await bench.write(client, key, `new${rest}`)
      bench.rejoin(2)
      await bench.waitFor(() => bench.record.unsettled.length === 0)
      bench.addLearner(2)
      await bench.waitFor(() => bench.replica(2)?.lastSequence === bench.replica(0)?.lastSequence)
      await Promise.all(keys.map((key) => bench.run(client.expire(key, 3_600_000))))
      await bench.time.advance(20)
      bench.die(0)
      const next = bench.primaryOf()
      await bench.waitFor(() => bench.serves(next))
      await bench.time.advance(2000)
      if (!bench.inSync.includes(2)) return 'the learner was not brought up'
      return bench.contentOf(2) === bench.contentOf(1) ? undefined : 'n2 is in sync and holds other values'
    },
  ),
  schedule(
    'a learner is promoted only after it has received all entries',
    ['promote-only-whole'],
    { nodes: 4 },
    async (bench) => {
      const client = await bench.client(0)
      for (let i = 0; i < 20; i++) await bench.write(client, `k${i}`, 'v')
      let isCopying = false
      const release = bench.network.hold(({ type }) => {
        isCopying ||= type === FrameType.syncRange
        return type === FrameType.syncRange
      })
      bench.addLearner(3)
      await bench.waitFor(() => isCopying || bench.inSync.includes(3))
      await bench.time.advance(300)
      if (bench.inSync.includes(3)) return `n3 is in sync with ${bench.entriesOf(3)} of 20 entries`
      release()
      await bench.waitFor(() => bench.inSync.includes(3))
      return bench.entriesOf(3) === 20 ? undefined : 'n3 is in sync without some entries'
    },
  ),
  schedule(
    'a partition is copied again if the learner lacks entries after the first copy',
    ['copy-compared'],
    { nodes: 4 },
    async (bench) => {
      const client = await bench.client(0)
      for (let i = 0; i < 20; i++) await bench.write(client, `k${i}`, 'v')
      let ends = 0
      bench.network.hold(({ type }) => {
        const engine = bench.node(3).plane?.engine
        if (type !== FrameType.syncEnd || ends++ > 0) return false
        // Remove the learner's entries just before the first copy ends, to imitate a bug in the copying.
        for (let bucket = 0; bucket < 32; bucket++)
          engine?.forEachInBucket(0, bucket, (e) => engine.remove(e))
        return false
      })
      bench.addLearner(3)
      await bench.waitFor(() => bench.inSync.includes(3))
      return bench.entriesOf(3) === 20 && ends === 2
        ? undefined
        : `n3 is in sync with ${bench.entriesOf(3)} entries`
    },
  ),
  schedule(
    'a delayed promotion from an earlier copy session of a learner is refused',
    ['learner-session'],
    { nodes: 4 },
    async (bench) => {
      bench.register.refuses = (transform) => transform.kind === 'LearnerPromoted'
      bench.addLearner(3)
      const session = bench.register.topology.epoch as Epoch
      await bench.time.advance(200)
      const learner = { partition: 0, partitionEpoch: bench.epoch, node: bench.positionOf(3), session }
      bench.commit({ kind: 'LearnerDropped', learners: [learner] })
      bench.network.cut('n0', 'n3')
      bench.addLearner(3)
      // Simulate a late proposal: try to add the node to the in-sync set on the basis of its first copy of the partition,
      // which was abandoned.
      return bench.commit({ kind: 'LearnerPromoted', learners: [learner] })
        ? 'n3 is in sync by what it held in an earlier session'
        : undefined
    },
  ),
  schedule(
    'a lost partition is not recovered from the incomplete copy on a learner',
    ['recovered-whole'],
    { replicas: 2, region: { keepAfterLoss: true } },
    async (bench) => {
      const client = await bench.client(0)
      await bench.write(client, 'k', 'old', { durability: 3 })
      const node = bench.positionOf(1)
      const follower = { partition: 0, partitionEpoch: bench.epoch, node }
      bench.commit({ kind: 'ReplicaRemoved', replicas: [follower] })
      await bench.waitFor(() => bench.record.unsettled.length === 0)
      await bench.run(client.delete('k'))
      // Add the node as a learner, but hold back the entries that the primary copies to it, so that it has only its old
      // data.
      bench.network.hold(({ type }) => type === FrameType.syncRange)
      bench.addLearner(1)
      await bench.waitFor(() => bench.replica(1)?.lastSequence === bench.replica(0)?.lastSequence)
      bench.die(0)
      bench.invariants.lossAllowed = true
      bench.recover(1)
      await bench.waitFor(() => bench.serves(1))
      const found = await bench.read(1, 'k')
      return found === 'absent' ? undefined : `what was deleted is back: ${found}`
    },
  ),
]
