/** Tests when a node holds back the answers to a client's waiting watches. */

import { expect, it } from 'vitest'
import { UnreadAnswers } from '../../../../src/features/watches/unread-answers.ts'
import { budgetOf } from '../../../support/replicas/connection-budget.ts'

/** Returns the answers of a client whose connection has not taken 1.1 MB of them, nor 5 MB of other results. */
function heldBack() {
  const share = budgetOf().open('client')
  const connection = { heldBytes: 6_100_000, proceed() {} }
  share.add(connection)
  const unread = new UnreadAnswers(share)
  unread.bytes = 1_100_000
  unread.forgetSent()
  return { connection, unread }
}

it.for([
  { heldBytes: 7_000_000, isFull: true },
  { heldBytes: 6_100_000, isFull: true },
  { heldBytes: 6_090_000, isFull: true },
  { heldBytes: 6_000_000, isFull: false },
  { heldBytes: 0, isFull: false },
])('answers wait if the connection then holds $heldBytes bytes: $isFull', ({ heldBytes, isFull }) => {
  const { connection, unread } = heldBack()
  connection.heldBytes = heldBytes
  for (let poll = 0; poll < 10; poll++) unread.forgetSent()
  expect(unread.isFull).toBe(isFull)
})

it('a request of the client ends the wait, however much its connection holds', () => {
  const { unread } = heldBack()
  unread.noteRequest()
  expect(unread.isFull).toBe(false)
})

it('a queue that grows and then shrinks ends the wait', () => {
  const { connection, unread } = heldBack()
  for (const heldBytes of [7_000_000, 6_900_000]) {
    connection.heldBytes = heldBytes
    unread.forgetSent()
  }
  expect(unread.isFull).toBe(false)
})

it('answers that have left at once do not count beside other bytes', () => {
  const { connection, unread } = heldBack()
  connection.heldBytes = 100_000
  unread.forgetSent()
  unread.bytes = 1_100_000
  unread.forgetSent()
  expect(unread.isFull).toBe(false)
})
