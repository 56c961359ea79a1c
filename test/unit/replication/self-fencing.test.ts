/** Tests how a node detects that it is isolated from the voters. */

import { expect, it } from 'vitest'
import { SelfFencing } from '../../../src/replication/state/cluster/self-fencing.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'

function begin(time: VirtualTime, contact: { ms: number }): SelfFencing {
  return new SelfFencing(
    { clock: time, scheduler: time, voterContactMs: () => contact.ms, hasLease: () => false },
    3000,
  )
}

it('a node considers itself isolated once it has had no contact with the voters for the configured time', async () => {
  const time = new VirtualTime()
  const contact = { ms: time.monotonicMs() }
  const fencing = begin(time, contact)
  await time.advance(2000)
  contact.ms = time.monotonicMs()
  await time.advance(2999)
  expect(fencing.isIsolated).toBe(false)
  await time.advance(3)
  expect(fencing.isIsolated).toBe(true)
})

it('a node stops considering itself isolated within 50 ms of its next contact with the voters', async () => {
  const time = new VirtualTime()
  const contact = { ms: time.monotonicMs() }
  const fencing = begin(time, contact)
  await time.advance(10_000)
  expect(fencing.isIsolated).toBe(true)
  contact.ms = time.monotonicMs()
  await time.advance(51)
  expect(fencing.isIsolated).toBe(false)
})

it('SelfFencing stops checking for isolation after `close`', async () => {
  const time = new VirtualTime()
  const fencing = begin(time, { ms: time.monotonicMs() })
  fencing.close()
  await time.advance(10_000)
  expect(fencing.isIsolated).toBe(false)
})
