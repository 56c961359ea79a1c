/** Tests the memory limits for replies that are queued for slow readers of the Subscribe and Watch streams. */

import { expect, it } from 'vitest'
import type { ConnectionBudget } from '../../../src/kernel/memory/connection-budget.ts'
import { Outbox } from '../../../src/node/gateway/outbox.ts'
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

it('queued replies are limited to 1 MiB per slow reader and about 16 MiB in total, and are freed on close', async () => {
  const budget = budgetOf()
  const readers = Array.from({ length: 40 }, () => filled(budget))
  expect(readers.map(({ taken }) => taken)).toEqual([...Array(16).fill(64), ...Array(24).fill(2)])
  const emptied = readers.map(({ outbox }) => outbox.whenEmpty())
  for (const { outbox } of readers) {
    outbox.close()
    outbox.add(() => ({ gap: {} }))
  }
  await Promise.all(emptied)
  expect(budget.messageBytes).toBe(0)
})
