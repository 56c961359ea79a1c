import { expect, it } from 'vitest'
import { SharedQuery } from '../../../../src/client/stores/shared-query.ts'
import { sleep } from '../../../../src/kernel/timing/sleep.ts'
import { VirtualTime } from '../../../../src/testing/virtual-time.ts'

function databaseThatTakes(queryMs: number) {
  const time = new VirtualTime()
  const counts = { running: 0, runningMax: 0 }
  const query = new SharedQuery<undefined, void>({
    scheduler: time,
    batchSize: 1000,
    gatherMs: () => 0,
    async run() {
      counts.runningMax = Math.max(counts.runningMax, ++counts.running)
      await sleep(time, queryMs)
      counts.running--
    },
  })
  /** Requests `key`, and resolves to the time that the request waited for its database query to start. */
  const request = async (key: string): Promise<number> => {
    const startMs = time.monotonicMs()
    await query.add(key, undefined)
    return time.monotonicMs() - startMs - queryMs
  }
  return { time, counts, request }
}

it('SharedQuery delays a request by only one millisecond if just one other database query is running', async () => {
  const { time, request } = databaseThatTakes(12)
  void request('other')
  await time.advance(1)
  expect(await time.until(request('busy'))).toBeCloseTo(1)
})

it.each([
  { queryMs: 0.5, runningMax: 1 },
  { queryMs: 10, runningMax: 5 },
  { queryMs: 100, runningMax: 15 },
])(
  'SharedQuery runs at most $runningMax concurrent queries under steady load if a query takes $queryMs ms',
  async (expected) => {
    const { time, counts, request } = databaseThatTakes(expected.queryMs)
    const waits: Promise<number>[] = []
    for (let i = 0; i < 2000; i++) {
      waits.push(request(`key ${i}`))
      await time.advance(0.125)
    }
    expect(Math.max(...(await time.until(Promise.all(waits))))).toBeLessThanOrEqual(10)
    expect(counts.runningMax).toBeLessThanOrEqual(expected.runningMax)
  },
)
