import { expect, it } from 'vitest'
import { RefusalLog } from '../../../src/kernel/refusal-log.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { recordedLog } from '../../support/clusters/recorded-log.ts'

function open() {
  const [log, time] = [recordedLog(), new VirtualTime()]
  const refusals = new RefusalLog(log, time)
  return {
    lines: log.lines,
    refuse: (message: string, code = 'OVERLOADED') =>
      refusals.report('an operation', { code, message }, 'a:1'),
    countsAfter: async (ms: number) => {
      await time.advance(ms)
      refusals.flush()
      return log.lines.map(({ count }) => count)
    },
  }
}

it('RefusalLog logs the first refused request at once, and a count of its repetitions once a minute', async () => {
  const { refuse, countsAfter } = open()
  for (let i = 0; i < 100; i++) refuse(`${i} streams are open`)
  expect(await countsAfter(59_000)).toEqual([1])
  expect(await countsAfter(1000)).toEqual([1, 99])
  expect(await countsAfter(60_000)).toEqual([1, 99])
  refuse('7 streams are open')
  expect(await countsAfter(0)).toEqual([1, 99, 1])
})

it('RefusalLog still logs an overload during a flood of invalid requests', async () => {
  const { refuse, countsAfter } = open()
  for (let i = 0; i < 100; i++) refuse('x'.repeat(i + 1), 'INVALID_ARGUMENT')
  refuse('the node is full')
  expect(await countsAfter(60_000)).toEqual([...Array(18).fill(1), 83])
})

it('RefusalLog redacts keys, and does not log refusals that a failover causes', () => {
  const { refuse, lines } = open()
  refuse('ask another node', 'NOT_PRIMARY')
  refuse('the key "session:\\"secret" is too long', 'KEY_TOO_LARGE')
  expect(lines).toMatchObject([{ reason: 'the key "…" is too long' }])
})
