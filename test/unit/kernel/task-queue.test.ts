import { expect, it } from 'vitest'
import type { Scheduler } from '../../../src/kernel/scheduler.ts'
import { TaskQueue } from '../../../src/kernel/timing/task-queue.ts'

it('a queue runs its tasks in order, one per event-loop turn', () => {
  const turns: (() => void)[] = []
  const scheduler = { nextTurn: (task: () => void) => void turns.push(task) }
  const waiting = new TaskQueue(scheduler as unknown as Scheduler)
  const done: string[] = []
  const work = (name: string, times: number): void =>
    waiting.enqueue(() => {
      done.push(name)
      if (times > 1) work(name, times - 1)
      if (name === 'c') throw new Error('a client that fails')
    })
  work('a', 3)
  work('b', 2)
  work('c', 1)
  for (let turn = 1; turns.length > 0; turn++) {
    expect(turns).toHaveLength(1)
    try {
      turns.shift()?.()
    } catch {}
    expect(done).toHaveLength(turn)
  }
  expect(done.join('')).toBe('abcaba')
})
