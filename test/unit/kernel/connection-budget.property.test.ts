/** Tests the invariants of the budget for connections on crowds of modelled connections. */

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { type ConnectionBudget, FLOOR_BYTES, STALL_MS } from '../../../src/kernel/memory/connection-budget.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { budgetOf } from '../../support/replicas/connection-budget.ts'

const KIB = 1024
let nextPort = 1

interface Kind {
  readonly count: number
  /** What a connection must take, one after the other, before it can give everything back. */
  readonly stepsKib: readonly number[]
  /** How long it waits for its peer after each step. The peer of a paused connection never comes back. */
  readonly peerMs: number | 'paused'
}

function connect(kind: Kind, budget: ConnectionBudget, time: VirtualTime, onGrown: () => void) {
  const share = budget.open(`client:${nextPort++}`)
  const steps = [...kind.stepsKib]
  const close = (end: string): void => {
    connection.end = end
    share.remove(connection)
  }
  const connection = {
    kind,
    heldBytes: 0,
    awaitsPeer: false,
    end: undefined as string | undefined,
    cancel: () => close('cancelled'),
    proceed(): void {
      if (connection.end !== undefined || connection.awaitsPeer) return
      if (steps.length === 0) close('finished')
      if (steps.length === 0 || !share.mayGrow()) return
      connection.heldBytes += (steps.shift() ?? 0) * KIB
      connection.awaitsPeer = true
      share.update()
      onGrown()
      if (kind.peerMs === 'paused') return
      time.after(kind.peerMs, () => {
        connection.awaitsPeer = false
        connection.proceed()
      })
    },
  }
  share.add(connection)
  return connection
}

const kinds = fc.array(
  fc.record({
    count: fc.integer({ min: 1, max: 150 }),
    stepsKib: fc.array(fc.constantFrom(20, 60, 400, 1000), { minLength: 1, maxLength: 3 }),
    peerMs: fc.constantFrom<Kind['peerMs']>(0, 5, 300, 'paused'),
  }),
  { minLength: 1, maxLength: 4 },
)

async function run(crowd: readonly Kind[], isReserveLow: boolean, writeBytes = 0, messageBytes = 0) {
  const time = new VirtualTime()
  const budget = budgetOf(time, { limitBytes: 2 ** 28, isReserveLow: () => isReserveLow })
  budget.addWriteBytes(writeBytes)
  budget.messageBytes = messageBytes
  let peakBytes = 0
  const onGrown = (): void => {
    peakBytes = Math.max(peakBytes, budget.heldBytes)
  }
  const all = crowd.flatMap((kind) =>
    Array.from({ length: kind.count }, () => connect(kind, budget, time, onGrown)),
  )
  for (const connection of all) connection.proceed()
  const live = all.filter(({ kind }) => kind.peerMs !== 'paused')
  for (let round = 0; round < 2 || (round < all.length && live.some(({ end }) => !end)); round++)
    await time.advance(2 * STALL_MS)
  budget.close()
  return { all, live, peakBytes }
}

it('while memory is short, all connections with a live peer finish, and the bytes stay bounded', async () => {
  await fc.assert(
    fc.property(kinds, async (crowd) => {
      const { live, peakBytes } = await run(crowd, true)
      expect(live.filter(({ end }) => end !== 'finished')).toEqual([])
      // Beyond the floor, only the largest connections grow. They are another floor, and the one that crosses it.
      expect(peakBytes).toBeLessThan(3 * FLOOR_BYTES)
    }),
  )
})

it('while memory is not short, nobody waits and nobody is cancelled', async () => {
  await fc.assert(
    fc.property(kinds, async (crowd) => {
      const { all, live } = await run(crowd, false)
      expect(all.filter(({ end, heldBytes }) => end === 'cancelled' || heldBytes === 0)).toEqual([])
      expect(live.filter(({ end }) => end !== 'finished')).toEqual([])
    }),
  )
})

it('a few paused connections are not cancelled, however short memory is and however many messages wait', async () => {
  const { all } = await run([{ count: 100, stepsKib: [60], peerMs: 'paused' }], true, 0, 2 * FLOOR_BYTES)
  expect(all.filter(({ end }) => end !== undefined)).toEqual([])
})

it.for([false, true])(
  'one paused connection leaves large portions to others (short memory: %s)',
  (isShort) => {
    const budget = budgetOf(new VirtualTime(), { limitBytes: 2 ** 30, isReserveLow: () => isShort })
    const share = budget.open('paused')
    share.add({ heldBytes: 5000 * KIB, awaitsPeer: true, proceed() {} })
    share.noteWatch()
    share.update()
    expect(budget.portionBytes(1)).toBeGreaterThan(1000 * KIB)
  },
)

it('only connections that watch make the portions of a full node smaller, and only until they end', () => {
  const budget = budgetOf(new VirtualTime(), { limitBytes: 2 ** 30, isReserveLow: () => true })
  const holder = { heldBytes: 0, proceed() {} }
  const shares = Array.from({ length: 300 }, (_, at) => budget.open(`client:${at}`))
  for (const share of shares) share.add(holder)
  const watchers = shares.slice(0, 64)
  for (const share of [...watchers, ...watchers]) share.noteWatch()
  expect(budget.portionBytes(1)).toBe(32 * KIB)
  for (const share of shares.slice(16)) {
    share.remove(holder)
    share.noteWatch()
  }
  expect(budget.portionBytes(1)).toBe(128 * KIB)
})

it.for([10, 16, 60])(
  'a client overtakes paused ones that took %i MiB before memory became short',
  async (mib) => {
    const time = new VirtualTime()
    let isShort = false
    const budget = budgetOf(time, { limitBytes: 2 ** 28, isReserveLow: () => isShort })
    let peakBytes = 0
    const start = (stepKib: number, peerMs: Kind['peerMs']) => {
      const connection = connect({ count: 1, stepsKib: [stepKib], peerMs }, budget, time, () => {
        peakBytes = Math.max(peakBytes, budget.heldBytes)
      })
      connection.proceed()
      return connection
    }
    for (let left = 5; left > 0; left--) start(1024, 'paused')
    await time.advance(STALL_MS / 4)
    for (let left = mib - 5; left > 0; left--) start(1024, 'paused')
    isShort = true
    const client = start(200, 5)
    await time.advance(STALL_MS / 4)
    expect(client.end).toBe('finished')
    for (let left = 100; left > 0; left--) start(1024, 'paused')
    await time.advance(10 * STALL_MS)
    expect(peakBytes).toBeLessThanOrEqual((mib + 1) * KIB * KIB + FLOOR_BYTES)
    budget.close()
  },
)

const SMALL_BEFORE_LARGE: Kind[] = [
  { count: 0, stepsKib: [20, 20, 20], peerMs: 300 },
  { count: 14, stepsKib: [1000, 20], peerMs: 5 },
]

it('connections finish although the writes of others keep the floor occupied', async () => {
  await fc.assert(
    fc.property(kinds, async (crowd) => {
      const few = crowd.map((kind) => ({ ...kind, count: 1 + (kind.count % 16) }))
      const { live } = await run(few, true, FLOOR_BYTES)
      expect(live.map(({ end }) => end)).toEqual(live.map(() => 'finished'))
    }),
    { numRuns: 20, examples: [[SMALL_BEFORE_LARGE]] },
  )
})

it('a connection whose own writes wait is not exempt from the floor', async () => {
  const time = new VirtualTime()
  const budget = budgetOf(time, { limitBytes: 2 ** 28, isReserveLow: () => true })
  const share = budget.open('client')
  share.add({ heldBytes: 0, writeBytes: FLOOR_BYTES, proceed: () => share.mayGrow() })
  budget.addWriteBytes(FLOOR_BYTES)
  expect(share.mayGrow()).toBe(false)
  await time.advance(STALL_MS)
  expect(share.mayGrow()).toBe(false)
  budget.close()
})

/** Returns how many of 20 streams are cancelled whose replies wait while their connection sends other bytes. */
async function cancelledOn(
  isFull: boolean,
  kib: number,
  everyMs: number,
  { isOtherWaiting = true, forMs = 5 * STALL_MS } = {},
): Promise<number> {
  let cancelledCount = 0
  const time = new VirtualTime()
  const budget = budgetOf(time, { limitBytes: 2 ** 28, isReserveLow: () => true })
  let sentBytes = 0
  for (let count = 0; count < 20; count++) {
    const share = budget.open('client')
    const stream = {
      heldBytes: 1024 * KIB,
      awaitsPeer: true,
      proceed() {},
      cancel(): void {
        cancelledCount++
        share.remove(stream)
      },
    }
    share.connection = { isFull: () => isFull, sentBytes: () => sentBytes }
    share.add(stream)
    share.update()
  }
  // Two clients overtake at each check, so it takes many to keep one waiting.
  for (let left = isOtherWaiting ? 100 : 0; left > 0; left--)
    connect({ count: 1, stepsKib: [50], peerMs: 0 }, budget, time, () => {}).proceed()
  for (let ms = 0; ms < forMs; ms += everyMs) {
    await time.advance(everyMs)
    sentBytes += kib * KIB
  }
  budget.close()
  return cancelledCount
}

it.for([7, 130, 400, 1500])(
  'streams may wait behind a full connection that sends every %i ms',
  async (ms) => {
    expect(await cancelledOn(true, 0.6 * ms, ms)).toBe(0)
  },
)

it('streams are cancelled if their connection has room for them, stands still or only trickles', async () => {
  expect(await cancelledOn(false, 1000, 10)).toBe(13)
  expect(await cancelledOn(true, 0, 10)).toBe(13)
  expect(await cancelledOn(true, 1, 10)).toBe(13)
})

it.for([100, 3000, 20_000])(
  'streams of a slow link that sends every %i ms stay while nobody else waits',
  async (ms) => {
    expect(await cancelledOn(true, 0.1 * ms, ms, { isOtherWaiting: false, forMs: 40_000 })).toBe(0)
  },
)

it('paused streams and dead links are cancelled even if nobody else waits', async () => {
  expect(await cancelledOn(false, 0, 100, { isOtherWaiting: false })).toBe(13)
  expect(await cancelledOn(true, 0, 100, { isOtherWaiting: false, forMs: 46_000 })).toBe(13)
})

/** Opens streams that always have another reply. Their connection takes one reply every `everyMs`. */
function multiplex(
  budget: ConnectionBudget,
  time: VirtualTime,
  address: string,
  everyMs: number,
  streams = 200,
) {
  const sending: (() => void)[] = []
  const taken = { count: 0 }
  for (let count = 0; count < streams; count++) {
    const share = budget.open(address)
    share.connection = { isFull: () => true, sentBytes: () => time.monotonicMs() * KIB }
    const stream = {
      heldBytes: 0,
      awaitsPeer: true,
      cancel: () => expect.fail('a stream was cancelled'),
      proceed(): void {
        stream.heldBytes = 0
        if (!share.mayGrow()) return
        stream.heldBytes = 60 * KIB
        share.update()
        sending.push(stream.proceed)
      },
    }
    share.add(stream)
    stream.proceed()
  }
  const takeReply = (): void => {
    if (sending.length > 0) taken.count++
    sending.shift()?.()
    time.after(everyMs, takeReply)
  }
  takeReply()
  return taken
}

it('a client does not queue behind the many streams of slow connections', async () => {
  await fc.assert(
    fc.property(fc.array(fc.constantFrom(5, 40, 300, 900), { minLength: 1, maxLength: 3 }), async (paces) => {
      const time = new VirtualTime()
      const budget = budgetOf(time, { limitBytes: 2 ** 28, isReserveLow: () => true })
      for (const [at, everyMs] of paces.entries()) multiplex(budget, time, `streams:${at}`, everyMs)
      await time.advance(STALL_MS)
      for (let call = 0; call < 10; call++) {
        const client = connect({ count: 1, stepsKib: [50], peerMs: 0 }, budget, time, () => {})
        client.proceed()
        await time.advance(5)
        expect(client.end).toBe('finished')
        expect(budget.heldBytes).toBeLessThan(FLOOR_BYTES + paces.length * 600 * KIB)
      }
      budget.close()
    }),
    { numRuns: 10, examples: [[[900, 5, 5]]] },
  )
})

it.for([1, 3, 8])('a fast connection with many streams keeps its pace beside %i slow ones', async (count) => {
  const time = new VirtualTime()
  const budget = budgetOf(time, { limitBytes: 2 ** 28, isReserveLow: () => true })
  for (let at = 0; at < count; at++) multiplex(budget, time, `slow:${at}`, 100)
  const taken = multiplex(budget, time, 'fast', 2, 20)
  await time.advance(STALL_MS)
  taken.count = 0
  await time.advance(1000)
  expect(taken.count).toBe(500)
  expect(budget.heldBytes).toBeLessThan(2 * FLOOR_BYTES)
  budget.close()
})

it('a client has room in the same turn in which the streams of another connection fill the floor', () => {
  const time = new VirtualTime()
  const budget = budgetOf(time, { limitBytes: 2 ** 28, isReserveLow: () => true })
  multiplex(budget, time, 'slow', 900)
  const client = connect({ count: 1, stepsKib: [50], peerMs: 0 }, budget, time, () => {})
  client.proceed()
  expect(client.heldBytes).toBe(50 * KIB)
  budget.close()
})

it('a client has room although a slow connection took much before memory became short', async () => {
  const time = new VirtualTime()
  let isShort = false
  const budget = budgetOf(time, { limitBytes: 2 ** 28, isReserveLow: () => isShort })
  multiplex(budget, time, 'slow', 900, 400)
  const takenBytes = budget.heldBytes
  expect(takenBytes).toBeGreaterThan(2 * FLOOR_BYTES)
  isShort = true
  const client = connect({ count: 1, stepsKib: [50], peerMs: 0 }, budget, time, () => {})
  client.proceed()
  expect(client.heldBytes).toBe(50 * KIB)
  for (let at = 0; at < 100; at++) multiplex(budget, time, `later:${at}`, 900, 20)
  await time.advance(STALL_MS)
  expect(budget.heldBytes).toBeLessThan(takenBytes + FLOOR_BYTES + 60 * KIB)
  budget.close()
})

it.for([1, 5])(
  '%i active clients keep their pace while a paused crowd waits to be cancelled',
  async (count) => {
    const time = new VirtualTime()
    const budget = budgetOf(time, { limitBytes: 2 ** 28, isReserveLow: () => true })
    for (let at = 0; at < 1000; at++)
      connect({ count: 1, stepsKib: [40], peerMs: 'paused' }, budget, time, () => {}).proceed()
    const clients = Array.from({ length: count }, (_, at) => {
      const share = budget.open(`active:${at}`)
      const client = {
        heldBytes: 0,
        callCount: 0,
        proceed(): void {
          if (!share.mayGrow()) return
          client.heldBytes = 40 * KIB
          share.update()
          time.after(10, () => {
            client.callCount++
            client.heldBytes = 0
            client.proceed()
          })
        },
      }
      share.add(client)
      client.proceed()
      return client
    })
    await time.advance(1000)
    const before = clients.map(({ callCount }) => callCount)
    await time.advance(2 * STALL_MS)
    expect(clients.map(({ callCount }, at) => callCount - (before[at] ?? 0))).toEqual(before.map(() => 400))
    expect(budget.heldBytes).toBeLessThan(2 * FLOOR_BYTES)
    budget.close()
  },
)

it('writers that overtake a paused crowd cannot pile up writes that wait for their replicas', async () => {
  const time = new VirtualTime()
  const budget = budgetOf(time, { limitBytes: 2 ** 28, isReserveLow: () => true })
  const writers = Array.from({ length: 30 }, (_, at) => {
    const share = budget.open(`writer:${at}`)
    const writer = {
      heldBytes: 40 * KIB,
      writeBytes: 0,
      proceed(): void {
        writer.heldBytes = 0
        while (writer.writeBytes < 4096 * KIB && share.mayGrow()) {
          writer.writeBytes += 64 * KIB
          budget.addWriteBytes(64 * KIB)
        }
      },
    }
    share.add(writer)
    share.update()
    return writer
  })
  for (let at = 0; at < 500; at++)
    connect({ count: 1, stepsKib: [40], peerMs: 'paused' }, budget, time, () => {}).proceed()
  for (const writer of writers) writer.proceed()
  await time.advance(STALL_MS)
  const writeBytes = writers.reduce((sum, writer) => sum + writer.writeBytes, 0)
  expect(budget.heldBytes + writeBytes).toBeLessThan(2 * FLOOR_BYTES + 128 * KIB)
  budget.close()
})

it('an earlier pause is forgiven once the connection has sent enough to explain the whole wait', () => {
  const share = budgetOf().open('client')
  share.connection = { isFull: () => false, sentBytes: () => 0 }
  for (let count = 0; count < 15; count++) share.countWait(true)
  expect(share.pausedMs).toBe(1500)
  share.connection = { isFull: () => true, sentBytes: () => 2 ** 20 }
  share.countWait(true)
  expect([share.stalledMs, share.pausedMs]).toEqual([0, 0])
})
