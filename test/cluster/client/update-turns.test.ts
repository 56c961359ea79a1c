/** Tests that the turns of a busy key go only to updates that can use them. */

import { expect, it, onTestFinished } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { UpdateOptions } from '../../../src/client/options/methods.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import { sized } from '../../support/runner/test-size.ts'

const ROUND_TRIP_MS = 2

async function open(clientCount: number, nodes: number, latencyMs: number) {
  const network = { latencyMinMs: latencyMs, latencyMaxMs: latencyMs, slowShare: 0 }
  const cluster = await createTestCluster({ nodes, network })
  onTestFinished(() => cluster.close())
  const connect = async (host: string) => {
    const client = await cluster.connect({}, host)
    await cluster.run(client.keys())
    return client
  }
  const clients = []
  for (let at = 0; at < clientCount; at++) clients.push(await connect(`app${at}`))
  return { cluster, clients, connect }
}

const add = (cache: Cache, key: string, options?: UpdateOptions) =>
  cache.update<number>(key, (count = 0) => count + 1, options)

// The rivals stop at each stage: while they read, write, wait for a turn, get it, and hold it.
it.each(['close', 'abort', 'timeout', 'unreadable value'] as const)(
  'leaves no turn behind when updates end by %s',
  async (end) => {
    const { cluster, connect } = await open(0, 1, ROUND_TRIP_MS / 2)
    const survivor = await connect('survivor')
    const versioned = survivor.region('default', { version: 'v1', migrate: { v0: (count) => count } })
    let rivals: Awaited<ReturnType<typeof connect>>[] = []
    let endedCount = 0
    for (let endMs = 1; endMs < 7 * ROUND_TRIP_MS; endMs++) {
      while (rivals.length < 4) rivals.push(await connect(`rival${rivals.length}`))
      const key = `key${endMs}`
      const controller = new AbortController()
      const options = { signal: controller.signal, ...(end === 'timeout' && { timeout: endMs }) }
      const calls = Promise.allSettled(rivals.map((rival) => add(rival, key, options)))
      await cluster.time.advance(endMs)
      if (end === 'abort') controller.abort()
      if (end === 'unreadable value') await cluster.run(versioned.set(key, 0))
      if (end === 'close') {
        await cluster.run(Promise.all(rivals.map((rival) => rival.close())))
        rivals = []
      }
      endedCount += (await cluster.run(calls)).filter(({ status }) => status === 'rejected').length
      await cluster.time.advance(2 * ROUND_TRIP_MS)

      // The function runs a second time if its first write met the turn of another client.
      let runCount = 0
      await cluster.run(versioned.update(key, () => ++runCount))
      expect(runCount, `the rivals ended after ${endMs} ms`).toBe(1)
    }
    expect(endedCount).toBeGreaterThan(20)
  },
)

it('lets most updates succeed when the line is longer than their timeout', async () => {
  const { cluster, clients } = await open(30, 3, 0.5)
  const untilMs = cluster.time.monotonicMs() + sized(600, 4000)
  const calls: Promise<string>[] = []
  const pause = () =>
    new Promise<void>((resolve) => cluster.time.after((60 * cluster.random.uint32()) / 2 ** 32, resolve))
  const work = async (client: Cache) => {
    for (await pause(); cluster.time.monotonicMs() < untilMs; await pause())
      calls.push(
        add(client, 'k', { timeout: 100 }).then(
          () => 'stored',
          ({ code }) => code,
        ),
      )
  }
  await cluster.run(Promise.all(clients.map(work)))
  const ends = await cluster.run(Promise.all(calls))
  const countOf = (code: string) => ends.filter((end) => end === code).length
  expect(countOf('stored')).toBeGreaterThan(ends.length / 2)
  const count = await cluster.run((clients[0] as Cache).get<number>('k'))
  expect(count).toBeGreaterThanOrEqual(countOf('stored'))
  expect(count).toBeLessThanOrEqual(countOf('stored') + countOf('OUTCOME_UNKNOWN'))
})
