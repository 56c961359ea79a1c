/** Tests a node that has a large number of clients. */

import { afterEach, expect, it } from 'vitest'
import { SendScheduler, STREAMS_PER_TURN } from '../../../src/server/send-scheduler.ts'
import type { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { ClusterBench, setResultOf, text } from '../../support/clusters/cluster-bench.ts'
import { DirectStream } from '../../support/protocol/direct-stream.ts'
import { helloBody } from '../../support/protocol/valid-requests.ts'

const CLIENT_COUNT = 2 * STREAMS_PER_TURN + 100

let bench: ClusterBench | undefined
afterEach(() => bench?.cluster.close())

/** Counts calls of `add`, and records in `most` the highest count within one event-loop turn. */
class TurnCount {
  most = 0
  #count = 0
  readonly #time: VirtualTime

  constructor(time: VirtualTime) {
    this.#time = time
  }

  readonly add = (): void => {
    if (this.#count++ === 0) this.#time.endOfTurn(() => (this.#count = 0))
    this.most = Math.max(this.most, this.#count)
  }
}

it('a new topology is pushed to all clients, at most STREAMS_PER_TURN per event-loop turn', async () => {
  bench = await ClusterBench.start({ node: { sessionsMax: CLIENT_COUNT } })
  const { cluster } = bench
  const { core } = bench.node(0)
  const count = new TurnCount(cluster.time)
  const notified = new Set<number>()
  for (let i = 0; i < CLIENT_COUNT; i++) {
    const stream = new DirectStream()
    core
      ?.accept('cache', stream, { address: 'app' })
      .frame(helloBody(String(i).padStart(16, 'a'), 'operations'))
    stream.send = () => {
      if (!notified.has(i)) count.add()
      notified.add(i)
      return true
    }
  }
  cluster.killNode(bench.node(2))
  await cluster.waitFor(() => notified.size === CLIENT_COUNT)
  expect(count.most).toBe(STREAMS_PER_TURN)
})

it.each(['nextTurn', 'endOfTurn'] as const)(
  'a node spreads its sends to many clients over several event-loop turns, in order (scheduled with %s)',
  (when) => {
    let due: (() => void)[] = []
    const add = (task: () => void): void => void due.push(task)
    const sends = new SendScheduler({ nextTurn: add, endOfTurn: (task) => void ending.push(task) })
    const ending: (() => void)[] = []
    const sent: number[] = []
    for (let i = 0; i < CLIENT_COUNT; i++) sends[when](() => sent.push(i))
    const counts: number[] = []
    for (let turn = ending; turn.length + due.length > 0; [turn, due] = [due, []]) {
      const before = sent.length
      for (const task of turn) task()
      counts.push(sent.length - before)
    }
    expect(Math.max(...counts)).toBe(STREAMS_PER_TURN)
    expect(sent).toEqual(Array.from({ length: CLIENT_COUNT }, (_, i) => i))
  },
)

it('a node still serves new clients and deduplicates retries while it holds the sessions of 20,000 former clients', async () => {
  bench = await ClusterBench.start({ node: { memoryLimitBytes: 1024 ** 3 } })
  const key = bench.keyOf(0)
  const early = await bench.client(0)
  const first = setResultOf(await bench.run(early.set(key, text('a'), { counter: 1 })))
  // Create three sessions for each of the 20,000 clients, as if each client had written to three primaries.
  const operations = bench.node(0).core?.dataPlane?.replicator.operations
  for (let i = 0; i < 60_000; i++) operations?.session(i, 7).record(1, 0, 1, i, 0, undefined)
  const late = await bench.client(0)
  expect(setResultOf(await bench.run(late.set(key, text('b'), { counter: 1 })))).toBeGreaterThan(
    Number(first),
  )
  expect(setResultOf(await bench.run(early.set(key, text('a'), { counter: 1 })))).toBe(first)
})
