/** Tests which events `EventLog` keeps, and which events it merges as repetitions. */

import { describe, expect, it } from 'vitest'
import { EVENTS_MAX, EventLog, isOfKind } from '../../../src/observability/event-log.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'

function logOn(time = new VirtualTime()): EventLog {
  return new EventLog('node1', time)
}

const full = (mebibytes: number) => ({ message: `the disk has only ${mebibytes} MiB left: free some space` })
const said = (log: EventLog) => log.list().map(({ message, count }) => [message, count])

describe('an event', () => {
  it('records its kind, message, time, node and severity', () => {
    const time = new VirtualTime()
    const log = logOn(time)
    log.raise('job.missed', { message: 'too late', subject: 'backup', details: { job: 'backup', times: 3 } })
    const nowMs = time.wallMs()
    expect(log.list()).toEqual([
      {
        id: 1,
        timeMs: nowMs,
        nodeId: 'node1',
        kind: 'job.missed',
        severity: 'warning',
        message: 'too late',
        details: { job: 'backup', times: 3 },
        count: 1,
        lastMs: nowMs,
      },
    ])
  })

  it('is merged with an earlier event whose message differs only in its numbers', async () => {
    const time = new VirtualTime()
    const log = logOn(time)
    for (let i = 0; i < 5; i++) {
      log.raise('snapshot.failed', { ...full(20 - i), details: { round: i } })
      await time.advance(1000)
    }
    const [event, ...others] = log.list()
    expect(others).toEqual([])
    expect(event).toMatchObject({ id: 1, message: full(20).message, count: 5, details: { round: 4 } })
    expect((event?.lastMs ?? 0) - (event?.timeMs ?? 0)).toBe(4000)
  })

  it('is not merged with an earlier event that has a different reason, subject or kind', () => {
    const log = logOn()
    log.raise('snapshot.failed', full(1))
    log.raise('snapshot.failed', { message: 'the disk hangs' })
    log.raise('job.failed', { message: 'failed on node1: no room', subject: 'a' })
    log.raise('job.failed', { message: 'failed on node1: no room', subject: 'b' })
    // The digit in `node2` is part of a name, so this message counts as a different reason.
    log.raise('job.failed', { message: 'failed on node2: no room', subject: 'b' })
    log.raise('backup.failed', full(1))
    // Each repetition is merged into its earlier event, even if other events came in between.
    log.raise('snapshot.failed', full(1))
    log.raise('snapshot.failed', { message: 'the disk hangs' })
    expect(log.list().map(({ kind, count }) => `${kind} ${count}`)).toEqual([
      'snapshot.failed 2',
      'snapshot.failed 2',
      'job.failed 1',
      'job.failed 1',
      'job.failed 1',
      'backup.failed 1',
    ])
  })

  it('is not merged with an earlier event whose problem has been resolved', () => {
    const log = logOn()
    const fail = (subject: string) => log.raise('job.failed', { message: 'no room', subject })
    fail('a')
    fail('b')
    log.settle('job.failed', 'a')
    fail('a')
    fail('b')
    expect(log.list().map(({ id, count }) => [id, count])).toEqual([
      [1, 1],
      [2, 2],
      [3, 1],
    ])
  })

  it('is never merged if it does not indicate a problem', () => {
    const log = logOn()
    log.raise('snapshot.recovered', { message: 'again' })
    log.raise('snapshot.recovered', { message: 'again' })
    expect(said(log)).toEqual([
      ['again', 1],
      ['again', 1],
    ])
  })
})

describe('the ring buffer of events', () => {
  it('drops and forgets the oldest event when the buffer is full', () => {
    const log = logOn()
    log.raise('snapshot.failed', full(1))
    for (let i = 0; i < EVENTS_MAX; i++) log.raise('job.failed', { message: 'no room', subject: `job ${i}` })
    expect(log.list()).toHaveLength(EVENTS_MAX)
    expect(log.list()[0]).toMatchObject({ id: 2, kind: 'job.failed' })
    log.raise('snapshot.failed', full(1))
    expect(log.list().at(-1)).toMatchObject({ id: EVENTS_MAX + 2, kind: 'snapshot.failed', count: 1 })
    expect(log.list()).toHaveLength(EVENTS_MAX)
    log.raise('snapshot.failed', full(2))
    expect(log.list().at(-1)?.count).toBe(2)
  })

  it('truncates long messages', () => {
    const log = logOn()
    log.raise('job.failed', { message: 'x'.repeat(100_000) })
    expect(log.list()[0]?.message).toHaveLength(1000)
  })
})

describe('a query for events', () => {
  it('filters by id, time and kind', async () => {
    const time = new VirtualTime()
    const log = logOn(time)
    log.raise('node.started', { message: 'began' })
    log.raise('snapshot.failed', full(1))
    await time.advance(1000)
    const sinceMs = time.wallMs()
    log.raise('job.failed', { message: 'no room' })
    const ids = (query: Parameters<EventLog['list']>[0]) => log.list(query).map(({ id }) => id)
    expect(ids({ afterId: 1 })).toEqual([2, 3])
    expect(ids({ sinceMs })).toEqual([3])
    // An older event that has repeated after `sinceMs` is included.
    log.raise('snapshot.failed', full(1))
    expect(ids({ sinceMs })).toEqual([2, 3])
    expect(ids({ kinds: ['snapshot', 'node.started'] })).toEqual([1, 2])
    expect(ids({ kinds: ['snap'] })).toEqual([])
  })

  it.each([
    ['snapshot.failed', 'snapshot.failed', true],
    ['snapshot.failed', 'snapshot', true],
    ['snapshot.failed', 'snapshot.', false],
    ['snapshot.failed', 'snap', false],
    ['snapshot.failed', 'snapshot.failed.x', false],
  ])('matching the event kind %s against the filter %s returns %s', (kind, asked, is) => {
    expect(isOfKind(kind, asked)).toBe(is)
  })
})
