/** Tests the memory limits for replies that are queued for slow readers of the Subscribe and Watch streams. */

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { type ConnectionBudget, FLOOR_BYTES } from '../../../src/kernel/memory/connection-budget.ts'
import { Outbox } from '../../../src/node/gateway/outbox.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { budgetOf } from '../../support/replicas/connection-budget.ts'

/**
 * Fills the outbox of a reader that never reads. Returns the outbox and the number of 16 KiB replies that it accepted.
 */
function filled(budget: ConnectionBudget): { outbox: Outbox; taken: number } {
  const outbox = new Outbox(
    () => {},
    budget.open('client'),
    () => {},
  )
  outbox.start({ started: {} })
  let taken = 0
  for (; !outbox.isFull; taken++) outbox.add(() => ({ gap: {} }), 16 * 1024 - 256)
  return { outbox, taken }
}

it.for([false, true])(
  'replies are limited to 1 MiB per reader and about 16 MiB in total, and are freed on close (memory is short: %s)',
  async (isShort) => {
    const budget = budgetOf(undefined, { limitBytes: 2 ** 28, isReserveLow: () => isShort })
    const readers = Array.from({ length: 40 }, () => filled(budget))
    expect(readers.map(({ taken }) => taken)).toEqual([...Array(16).fill(64), ...Array(24).fill(2)])
    const emptied = readers.map(({ outbox }) => outbox.whenEmpty())
    for (const { outbox } of readers) {
      outbox.close()
      outbox.add(() => ({ gap: {} }))
    }
    await Promise.all(emptied)
    expect([budget.messageBytes, budget.isRationed]).toEqual([0, false])
  },
)

it.for([
  { bytes: 10_000, readerCount: 40, lagMs: 1000 },
  { bytes: 60_000, readerCount: 40, lagMs: 1000 },
  { bytes: 10_000, readerCount: 800, lagMs: 200 },
  { bytes: 60_000, readerCount: 800, lagMs: 200 },
])(
  'beside $readerCount paused readers, a stream may queue a burst of $bytes-byte replies until it has waited $lagMs ms',
  async ({ bytes, readerCount, lagMs }) => {
    const time = new VirtualTime()
    const budget = budgetOf(time, { limitBytes: 2 ** 28, isReserveLow: () => true })
    for (let count = 0; count < readerCount; count++) filled(budget)
    const paused = budget.open('paused')
    paused.add({ heldBytes: 20_000, proceed() {} })
    paused.update()
    expect(budget.isRationed).toBe(true)
    const sent: (() => void)[] = []
    const outbox = new Outbox(
      (_, done) => sent.push(done),
      budget.open('reader'),
      () => {},
    )
    outbox.start({ started: {} })
    sent.shift()?.()
    await time.advance(1000)
    for (let queued = 0; queued < 20_000; queued += bytes) outbox.add(() => ({ gap: {} }), bytes)
    await time.advance(lagMs - 100)
    expect(outbox.isFull).toBe(false)
    await time.advance(100)
    expect(outbox.isFull).toBe(true)
    budget.close()
  },
)

it('a reply that briefly waits for room leaves a place for the next one', () => {
  const budget = budgetOf(new VirtualTime(), { limitBytes: 2 ** 28, isReserveLow: () => true })
  for (let count = 0; count < 40; count++) filled(budget)
  const other = budget.open('other')
  other.add({ heldBytes: FLOOR_BYTES, proceed() {} })
  other.update()
  const outbox = new Outbox(
    (_, done) => done(),
    budget.open('reader'),
    () => {},
  )
  outbox.start({ started: {} })
  outbox.add(() => expect.fail('there is no room'), 60_000)
  expect(outbox.isFull).toBe(false)
  outbox.add(() => ({ gap: {} }), 60_000)
  expect(outbox.isFull).toBe(true)
})

it('a message that waits for many streams counts once, until the last of them has sent it or is closed', () => {
  const budget = budgetOf()
  const sent: (() => void)[] = []
  const outboxes = Array.from(
    { length: 400 },
    () =>
      new Outbox(
        (_, done) => sent.push(done),
        budget.open('client'),
        () => {},
      ),
  )
  for (const outbox of outboxes) outbox.start({ started: {} })
  for (let count = 0; count < 3; count++) {
    const content = { bytes: 60_000, queueCount: 0 }
    for (const outbox of outboxes) outbox.add(() => ({ gap: {} }), content)
  }
  expect(outboxes.filter(({ isFull }) => !isFull)).toEqual([])
  for (const outbox of outboxes.slice(1, 200)) outbox.close()
  for (const done of sent.splice(1)) done()
  expect(budget.messageBytes).toBe(3 * 60_000 + (3 + 200 * 2) * 256)
  while (sent.length > 0) sent.shift()?.()
  expect([budget.messageBytes, budget.replyBytes]).toEqual([0, 0])
})

it('slow streams that share their messages keep a place for a third one on a full node', async () => {
  const time = new VirtualTime()
  const budget = budgetOf(time, { limitBytes: 2 ** 28, isReserveLow: () => true })
  const contents = [1, 2].map(() => ({ bytes: 60_000, queueCount: 0 }))
  const outboxes = Array.from({ length: 500 }, () => {
    const share = budget.open('client')
    share.connection = { isFull: () => true, sentBytes: () => 0 }
    const outbox = new Outbox(
      (reply, done) => 'started' in reply && done(),
      share,
      () => {},
    )
    outbox.start({ started: {} })
    for (const content of contents) outbox.add(() => ({ gap: {} }), content)
    return outbox
  })
  await time.advance(1000)
  expect(budget.isRationed).toBe(true)
  expect(outboxes.filter(({ isFull }) => isFull)).toEqual([])
  budget.close()
})

it('readers get every message at once, however many streams on other connections pause', async () => {
  const streams = fc.array(fc.constantFrom(0, 1, 17, Number.POSITIVE_INFINITY), {
    minLength: 500,
    maxLength: 1000,
  })
  const property = fc.property(streams, fc.constantFrom(100, 20_000, 60_000), (pauses, bytes) => {
    const budget = budgetOf(new VirtualTime(), { limitBytes: 2 ** 28, isReserveLow: () => true })
    const readers = pauses.map((pausesAfter) => {
      const reader = { pausesAfter, count: 0 }
      const send = (reply: object, done: () => void) => {
        if ('started' in reply || reader.count++ < pausesAfter) done()
      }
      const outbox = new Outbox(send, budget.open('client'), () => {})
      outbox.start({ started: {} })
      return { reader, outbox }
    })
    for (let count = 0; count < 20; count++) {
      const content = { bytes, queueCount: 0 }
      for (const { outbox } of readers) if (!outbox.isFull) outbox.add(() => ({ gap: {} }), content)
    }
    expect(readers.filter(({ reader }) => reader.count !== Math.min(20, reader.pausesAfter + 1))).toEqual([])
    expect(budget.heldBytes).toBeLessThanOrEqual(3 * (bytes + 256))
    for (const { outbox } of readers) outbox.close()
    expect([budget.heldBytes, budget.messageBytes, budget.replyBytes]).toEqual([0, 0, 0])
  })
  await fc.assert(property, { numRuns: 10 })
})

it('a reply that many streams send is built once, and counts until the last of them has finished', async () => {
  const property = fc.property(fc.shuffledSubarray([0, 1, 2, 3, 4], { minLength: 5 }), (order) => {
    const budget = budgetOf()
    const content = { bytes: 60_000, queueCount: 0 }
    let builtCount = 0
    const finishers = order.map((_, at) => {
      let sent = () => {}
      const outbox = new Outbox(
        (_, done) => (sent = done),
        budget.open('client'),
        () => {},
      )
      outbox.start({ started: {} })
      sent()
      outbox.add(() => ({ gap: { number: ++builtCount } }), content)
      return at % 2 === 0 ? sent : () => outbox.close()
    })
    for (const at of order) {
      expect(budget.heldBytes).toBe(60_256)
      finishers[at]?.()
    }
    expect([builtCount, budget.heldBytes]).toEqual([1, 0])
  })
  await fc.assert(property)
})

it('a reply counts at its expanded size while it is sent, and at its stored size while it waits', () => {
  const budget = budgetOf()
  const outbox = new Outbox(
    (reply, done) => 'started' in reply && done(),
    budget.open('client'),
    () => {},
  )
  outbox.start({ started: {} })
  for (let count = 0; count < 3; count++) outbox.add(() => ({ gap: {} }), 8000, 992_000)
  expect([budget.heldBytes, budget.messageBytes, outbox.isFull]).toEqual([1_000_256, 2 * 8256, false])
})

it('calls do not wait behind paused streams, whenever they ask and whatever those have taken', async () => {
  const counts = fc.array(fc.integer({ min: 0, max: 500 }), { minLength: 3, maxLength: 3 })
  const property = fc.property(counts, async ([early = 0, before = 0, after = 0]) => {
    const time = new VirtualTime()
    let isShort = false
    const budget = budgetOf(time, { limitBytes: 2 ** 28, isReserveLow: () => isShort })
    function pause(count: number): void {
      for (let at = 0; at < count; at++) {
        const share = budget.open(`stream:${budget.connectionCount}`)
        const outbox = new Outbox(
          (reply, done) => 'started' in reply && done(),
          share,
          () => outbox.close(),
        )
        outbox.start({ started: {} })
        outbox.add(() => ({ gap: {} }), 40_000)
      }
    }
    pause(early)
    const takenBytes = budget.heldBytes
    isShort = true
    pause(before)
    // Together, the calls need more than there is room for, so some of them must queue.
    let finishedCount = 0
    for (let at = 0; at < 300; at++) {
      const share = budget.open(`caller:${at}`)
      const call = {
        heldBytes: 0,
        proceed(): void {
          if (call.heldBytes > 0 || !share.mayGrow()) return
          call.heldBytes = 40_000
          share.update()
          time.after(5, () => {
            finishedCount++
            share.remove(call)
          })
        },
      }
      share.add(call)
      call.proceed()
    }
    pause(after)
    expect(budget.heldBytes).toBeLessThan(Math.max(takenBytes, FLOOR_BYTES) + FLOOR_BYTES / 2 + 100_000)
    await time.advance(50)
    expect(finishedCount).toBe(300)
    budget.close()
  })
  await fc.assert(property, { numRuns: 20, examples: [[[0, 500, 500]], [[500, 0, 0]], [[0, 110, 500]]] })
})

it.for([
  { earlyCount: 0, bytes: 60_000 },
  { earlyCount: 400, bytes: 60_000 },
  { earlyCount: 0, bytes: 1_000_000 },
])(
  'a busy reader is not buried among streams that pause at their own replies: %o',
  async ({ earlyCount, bytes }) => {
    const time = new VirtualTime()
    let isShort = false
    const budget = budgetOf(time, { limitBytes: 2 ** 28, isReserveLow: () => isShort })
    function open(send: (done: () => void) => void): Outbox {
      const share = budget.open(`stream:${budget.connectionCount}`)
      const outbox = new Outbox(
        (reply, done) => ('started' in reply ? done() : send(done)),
        share,
        () => outbox.close(),
        {
          frame: () => ({ head: new Uint8Array(7), tail: new Uint8Array(0) }),
          write: (_, done) => send(done),
          reset() {},
        },
      )
      outbox.start({ started: {} })
      return outbox
    }
    const pause = () => open(() => {}).add(() => ({ gap: {} }), 1000, bytes)
    let readCount = 0
    const reader = open((done) => {
      readCount++
      time.after(1, done)
    })
    for (let count = 0; count < earlyCount; count++) pause()
    let takenBytes = 0
    for (let sentCount = 1; sentCount <= 400; sentCount++) {
      reader.add(() => ({ gap: {} }), 60_000)
      pause()
      pause()
      if (!isShort) takenBytes = budget.heldBytes
      await time.advance(10)
      isShort = true
      // At most the replies of 400 ms wait.
      expect(sentCount - readCount).toBeLessThanOrEqual(40)
      expect(budget.heldBytes).toBeLessThan(Math.max(takenBytes, 2 * FLOOR_BYTES) + 3 * bytes)
    }
    budget.close()
  },
)
