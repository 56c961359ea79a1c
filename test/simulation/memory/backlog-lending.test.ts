/**
 * Tests that a full node shrinks its replication backlog and uses ("lends") the freed memory for cache entries, unless
 * the backlog's records are still needed (R166).
 */

import { afterEach, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { createTestCluster, type TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'

const MIB = 1024 * 1024
const PAGE = new Uint8Array(16_000)

let cluster: TestCluster
let cache: Cache
let written = 0

afterEach(() => cluster.close())

async function start(lendsBacklog = true): Promise<void> {
  cluster = await createTestCluster({
    node: { partitionCount: 24, memoryLimitBytes: 32 * MIB, backlogBytes: 8 * MIB, lendsBacklog },
  })
  cache = await cluster.connect({ compression: false, timeout: '10s' })
}

/** Writes about `mebibytes` MiB of entries, in steps of one MiB with a pause after each step. */
async function write(mebibytes: number, { pauseMs = 100, prefix = 'page' } = {}): Promise<void> {
  for (let done = 0; done < mebibytes; done++) {
    await cluster.run(cache.mset(Array.from({ length: 65 }, () => [`${prefix}-${written++}`, PAGE] as const)))
    await cluster.time.advance(pauseMs)
  }
}

const planes = () => cluster.nodes.flatMap(({ core }) => core?.dataPlane ?? [])
const backlogMib = () => planes().map(({ replicator }) => Math.round(replicator.backlog.ringBytes / MIB))

it('a node shrinks its backlog only when memory is full, and uses the freed memory for more entries', async () => {
  await start(false)
  await write(35)
  const { entries } = await cluster.run(cache.stats())
  await cluster.close()
  await start()
  await write(10)
  expect(backlogMib()).toEqual([8, 8, 8])
  await write(25)
  expect(backlogMib()).toEqual([2, 2, 2])
  expect((await cluster.run(cache.stats())).entries).toBeGreaterThan(entries + 250)
})

it('watching one key makes all nodes keep their backlog, so that the watch can resume after a failover', async () => {
  await start()
  await write(35)
  const watch = await cluster.run(cache.watch('watched'))
  await write(1, { pauseMs: 1000 })
  const from = watch.cursor
  await cluster.run(watch.close())
  await cluster.run(cache.set('watched', 1))
  await write(6)
  expect(backlogMib()).toEqual([8, 8, 8])
  const isWatched = ({ core }: TestNode) =>
    core?.dataPlane?.replicator.primaries.some(({ lastWatchedMs }) => lastWatchedMs > 0)
  cluster.killNode(cluster.nodes.find(isWatched) as TestNode)
  const resumed = await cluster.run(cache.watch('watched', { from }))
  expect((await cluster.run(resumed[Symbol.asyncIterator]().next())).value).toMatchObject({ type: 'set' })
})

it('a primary shrinks its backlog only after a stalled follower has caught up', async () => {
  await start()
  await write(35)
  const ends = () =>
    planes().map(({ replicator }) => replicator.primaries.reduce((sum, one) => sum + one.lastSequence, 0))
  const before = ends()
  await cluster.run(cache.set('{one}', 1))
  const primary = ends().findIndex((end, at) => end !== before[at])
  const stalled = cluster.nodes[(primary + 1) % 3] as TestNode
  const { epoch } = planes()[primary]?.topology ?? {}
  stalled.host.pause()
  await write(5, { pauseMs: 0, prefix: '{one}' })
  expect(backlogMib()[primary]).toBe(5)
  stalled.host.resume()
  await write(20)
  expect(planes()[primary]?.topology.epoch).toBe(epoch)
  expect(backlogMib()).toEqual([2, 2, 2])
})

it('nodes keep their whole backlog while another node refuses to state its need', async () => {
  await start()
  cluster.nodes[0]?.core?.control.calls.serve({ name: 'backlog-needs', request: {}, reply: {} }, () =>
    Promise.reject(new CacheError('OVERLOADED', 'busy')),
  )
  await write(35)
  expect(backlogMib().slice(1)).toEqual([8, 8])
})

it('the log prefix check accepts a log that ends directly before the oldest record in the backlog', async () => {
  await start()
  await write(10)
  for (const { replicator } of planes())
    for (const replica of replicator.replicas()) {
      const sequence = replicator.backlog.sequence(replica.firstRecord) - 1
      const epoch = replica.lastEpoch
      if (sequence < 2) continue
      const ends = [
        { epoch, sequence },
        { epoch: epoch + 1, sequence },
        { epoch, sequence: sequence - 1 },
      ]
      expect(ends.map((end) => replicator.log.hasPrefix(replica, end))).toEqual([true, false, false])
    }
  expect.hasAssertions()
})
