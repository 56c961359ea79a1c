/** Tests `PendingRing`, the table of a stream's pending operations, by comparing it with a `Map`. */

import { expect, it } from 'vitest'
import { type Call, Frame, PendingRing, type Request } from '../../../src/client/calls/pending.ts'
import { SeededRandom, uniform } from '../../../src/kernel/random.ts'

const frame = new Frame(1, 0)

function requestOf(id: number): Request {
  return { id, call: {} as Call, slot: 0, partition: 0, frame, start: 0, end: 1, state: 'awaited' }
}

it.each([1, 2, 3])(
  'PendingRing finds each pending operation, however many operations were added later (seed %i)',
  (seed) => {
    const random = new SeededRandom(seed)
    const ring = new PendingRing()
    const pending = new Map<number, Request>()
    // Starts just below 2^32, where the ids wrap around.
    let id = 2 ** 32 - 50_000
    for (let step = 0; step < 100_000; step++) {
      const request = requestOf(id)
      ring.put(request)
      pending.set(id, request)
      id = (id + 1) >>> 0
      // Usually 40 requests are pending, and at times 3,000. A few random requests stay pending longer than the others.
      const most = step % 20_000 < 2000 ? 3000 : 40
      for (const other of pending.values()) {
        if (pending.size <= most) break
        if (uniform(random) < 0.002) continue
        ring.remove(other)
        pending.delete(other.id)
      }
    }
    expect(ring.size).toBe(pending.size)
    expect(new Set([...ring.all()].map((one) => one.id))).toEqual(new Set(pending.keys()))
    for (const [one, request] of pending) expect(ring.find(one)).toBe(request)
    expect(ring.find(id)).toBeUndefined()
  },
)

it('PendingRing keeps long-pending operations while millions of later operations complete', () => {
  const ring = new PendingRing()
  for (let id = 0; id < 3_000_000; id++) {
    const request = requestOf(id)
    ring.put(request)
    if (id % 10_000 !== 0 || id >= 500_000) ring.remove(request)
  }
  expect(ring.size).toBe(50)
  for (let id = 0; id < 500_000; id += 10_000) expect(ring.find(id)?.id).toBe(id)
})
