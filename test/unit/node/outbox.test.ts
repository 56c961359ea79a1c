/** Tests the memory limits for replies that are queued for slow readers of the Subscribe and Watch streams. */

import { expect, it } from 'vitest'
import { Outbox, type WaitingBytes } from '../../../src/node/gateway/outbox.ts'

/**
 * Fills the outbox of a reader that never reads. Returns the outbox and the number of 16 KiB replies that it accepted.
 */
function filled(shared: WaitingBytes): { outbox: Outbox; taken: number } {
  const outbox = new Outbox(() => {}, shared)
  outbox.start({ started: {} })
  let taken = 0
  for (; !outbox.isFull; taken++) outbox.add(() => ({ gap: {} }), 16 * 1024 - 256)
  return { outbox, taken }
}

it('queued replies are limited to 1 MiB per slow reader and about 16 MiB in total, and are freed on close', async () => {
  const shared = { bytes: 0 }
  const readers = Array.from({ length: 40 }, () => filled(shared))
  expect(readers.map(({ taken }) => taken)).toEqual([...Array(16).fill(64), ...Array(24).fill(2)])
  const emptied = readers.map(({ outbox }) => outbox.whenEmpty())
  for (const { outbox } of readers) {
    outbox.close()
    outbox.add(() => ({ gap: {} }))
  }
  await Promise.all(emptied)
  expect(shared.bytes).toBe(0)
})
