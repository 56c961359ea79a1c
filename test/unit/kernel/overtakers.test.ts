import { expect, it } from 'vitest'
import { Overtakers } from '../../../src/kernel/memory/overtakers.ts'

it('the right to overtake ends five checks after the stall', () => {
  const overtakers = new Overtakers(1000, () => 1000)
  const connection = {}
  overtakers.choose([connection], () => {})
  for (let count = 0; count < 5; count++) overtakers.noteNoStall()
  expect(overtakers.admits(connection)).toBe(true)
  overtakers.noteNoStall()
  expect(overtakers.admits(connection)).toBe(false)
})
