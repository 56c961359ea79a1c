import { expect, it } from 'vitest'
import { TurnClock } from '../../../src/client/connection/turn-clock.ts'
import type { Scheduler } from '../../../src/kernel/scheduler.ts'

function createTurnClock() {
  const time = { nowMs: 0, readings: 0 }
  const tasks: (() => void)[] = []
  const monotonicMs = () => {
    time.readings++
    return time.nowMs
  }
  const scheduler = { endOfTurn: (task: () => void) => void tasks.push(task) } as Scheduler
  const endTurn = () => {
    for (const task of tasks.splice(0)) task()
  }
  return { time, endTurn, clock: new TurnClock({ monotonicMs, wallMs: monotonicMs }, scheduler) }
}

it('a call that follows a long computation in the same event-loop turn gets its full timeout', () => {
  const { time, clock, endTurn } = createTurnClock()
  for (let call = 0; call < 1000; call++) clock.nowMs()
  endTurn()
  clock.nowMs()
  time.nowMs = 3000
  expect(clock.nowMs()).toBe(3000)
})

it('TurnClock reads the real clock for the first 16 calls of every event-loop turn', () => {
  for (let earlier = 0; earlier < 200; earlier++) {
    const { time, clock, endTurn } = createTurnClock()
    for (let call = 0; call < earlier; call++) clock.nowMs()
    endTurn()
    for (time.nowMs = 1; time.nowMs <= 16; time.nowMs++) expect(clock.nowMs()).toBe(time.nowMs)
  }
})

it('a burst of calls shares a cached clock reading, which is refreshed regularly', () => {
  const { time, clock } = createTurnClock()
  for (; time.nowMs < 10_000; time.nowMs++) expect(time.nowMs - clock.nowMs()).toBeLessThanOrEqual(64)
  expect(time.readings).toBeLessThan(200)
})
