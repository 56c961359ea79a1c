/** The bounds of the replies that wait for readers of Subscribe and Watch. */

import { expect, it } from 'vitest'
import { Outbox, type WaitingBytes } from '../../../src/node/gateway/outbox.ts'

/** The outbox of a reader that never reads, and how many replies of 16 KiB it has taken. */
function filled(shared: WaitingBytes): { outbox: Outbox; taken: number } {
  const outbox = new Outbox(() => {}, shared)
  outbox.start({ started: {} })
  let taken = 0
  for (; !outbox.isFull; taken++) outbox.add(() => ({ gap: {} }), 16 * 1024 - 256)
  return { outbox, taken }
}

it('slow readers hold 1 MiB each and 16 MiB together, leave a reserve to others, and free all when they go', async () => {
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
