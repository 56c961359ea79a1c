/**
 * Tests the lifetime of client sessions, which nodes pass to each other when they reconnect and when they copy a
 * partition. Passing a session on must not shorten its lifetime, because its client may still retry. It must not extend
 * the lifetime either, or an unstable network would fill the session table.
 */

import { describe, expect, it, onTestFinished } from 'vitest'
import { ClusterBench, text } from '../../support/clusters/cluster-bench.ts'

const IDLE_MS = 60_000
/**
 * The longest lifetime of an idle session: the idle timeout, the followers' grace period and one sweep interval, plus a
 * second for network delays.
 */
const LIFETIME_MS_MAX = 96_000

const DISTURBANCES = {
  'a broken connection': (bench: ClusterBench, round: number) =>
    bench.cluster.network.reset(bench.node(round % 3).nodeId, bench.node((round + 1) % 3).nodeId),
  'a restart': (bench: ClusterBench, round: number) => {
    bench.cluster.killNode(bench.node(round % 3))
    bench.cluster.startNode(bench.node(round % 3))
  },
}

describe.each(Object.entries(DISTURBANCES))(
  'client sessions when %s happens repeatedly',
  (_name, disturb) => {
    async function start(everyMs: number) {
      const bench = await ClusterBench.start()
      const { cluster } = bench
      onTestFinished(() => cluster.close())
      const client = await bench.client(0)
      client.firstIncomplete = 1
      await bench.run(client.set(bench.keyOf(0), text('v'), { counter: 1 }))
      let elapsedMs = 0
      /** @returns the number of sessions on each node, `atMs` after the write */
      return async (atMs: number) => {
        while (elapsedMs < atMs) {
          await cluster.time.advance(1000)
          elapsedMs += 1000
          if (elapsedMs % everyMs === 0) disturb(bench, elapsedMs / everyMs)
        }
        return cluster.nodes.map(({ core }) => core?.dataPlane?.replicator.operations.sessionCount)
      }
    }

    it.each([17_000, 41_000, 70_000])(
      'a session expires neither early nor late (interval: %i ms)',
      async (everyMs) => {
        const sessionsAt = await start(everyMs)
        expect(await sessionsAt(IDLE_MS - 1000)).toEqual([1, 1, 1])
        expect(await sessionsAt(LIFETIME_MS_MAX)).toEqual([0, 0, 0])
      },
    )
  },
)

async function afterOneIncrement(counter: number, timeoutMaxMs = 30_000) {
  const bench = await ClusterBench.start({ node: { timeoutMaxMs } })
  onTestFinished(() => bench.cluster.close())
  const client = await bench.client(0)
  client.firstIncomplete = counter
  const increment = async () =>
    (await bench.run(client.increment(bench.keyOf(0), 1, { counter }))).reader.float64()
  expect(await increment()).toBe(1)
  return { bench, client, increment }
}

it.each([1000, 5000, 30_000])(
  'a retry after 29 s has no second effect if timeoutMax is %i ms',
  async (timeoutMaxMs) => {
    const { bench, increment } = await afterOneIncrement(1, timeoutMaxMs)
    await bench.cluster.time.advance(29_000)
    expect(await increment()).toBe(1)
  },
)

it("all nodes agree on a session's completed writes after the primary relearns the session from a follower", async () => {
  const { bench, client } = await afterOneIncrement(1_000_000)
  const { time, network, nodes } = bench.cluster
  await time.advance(70_000)
  network.reset(bench.node(0).nodeId, bench.node(1).nodeId)
  await time.advance(10_000)
  await bench.run(client.get(bench.keyOf(0)))
  await time.advance(20_000)
  const sessions = nodes.flatMap(({ core }) => [...(core?.dataPlane?.replicator.operations.all() ?? [])])
  expect(sessions).toMatchObject([false, true, true].map((hasGrace) => ({ watermark: 1_000_000, hasGrace })))
})
