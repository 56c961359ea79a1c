import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { ReadTasks } from '../../../src/adapters/system/read-tasks.ts'

async function afterQuietTurns() {
  const tasks = new ReadTasks()
  const read = (handle: () => void) => tasks.around(handle)(0, 0)
  const acceptedIn = async (turns: number, readsPerTurn: number) => {
    let count = 0
    for (let turn = 0; turn < turns; turn++) {
      for (let i = 0; i < readsPerTurn; i++) read(() => tasks.tryAdd(() => count++))
      await nextTurn()
    }
    return count
  }
  await acceptedIn(300, 1)
  return { tasks, read, acceptedIn }
}

it('ReadTasks runs tasks in order after the outermost socket read, even if a task throws', async () => {
  const { tasks, read } = await afterQuietTurns()
  const events: unknown[] = []
  const handle = () => {
    read(() => tasks.tryAdd(() => events.push('first')))
    tasks.tryAdd(() => {
      throw new Error('failed')
    })
    tasks.tryAdd(() => events.push('last'))
    events.push('read')
  }
  expect(() => read(handle)).toThrow('failed')
  expect(events).toEqual(['read', 'first', 'last'])
})

it('ReadTasks refuses a task that is added outside a socket read or by another task', async () => {
  const { tasks, read } = await afterQuietTurns()
  const answers = [tasks.tryAdd(() => {})]
  read(() => tasks.tryAdd(() => answers.push(tasks.tryAdd(() => {}))))
  expect(answers).toEqual([false, false])
})

it('ReadTasks refuses tasks until a burst of socket reads has ended', async () => {
  const { acceptedIn } = await afterQuietTurns()
  expect(await acceptedIn(1, 1000)).toBeLessThan(20)
  await acceptedIn(100, 1)
  expect(await acceptedIn(100, 1)).toBe(100)
})

it.each([2, 3, 4, 5, 8, 16, 17])(
  'ReadTasks refuses tasks while each event-loop turn has %i socket reads',
  async (reads) => {
    for (let offset = 0; offset < 16; offset++) {
      const { acceptedIn } = await afterQuietTurns()
      await acceptedIn(offset, 1)
      await acceptedIn(200, reads)
      expect(await acceptedIn(100, reads)).toBe(0)
    }
  },
)
