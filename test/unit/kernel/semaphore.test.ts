import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { integerBetween, SeededRandom } from '../../../src/kernel/random.ts'
import { Semaphore } from '../../../src/kernel/semaphore.ts'

it('tasks begin in order and fill the capacity without exceeding it, also if some fail', async () => {
  const random = new SeededRandom(1)
  const semaphore = new Semaphore(10)
  const weights = Array.from({ length: 300 }, () => integerBetween(random, 1, 7))
  const begun: number[] = []
  let [running, peak] = [0, 0]
  const results = weights.map((weight, i) =>
    semaphore.run(async () => {
      begun.push(i)
      running += weight
      peak = Math.max(peak, running)
      for (let turns = integerBetween(random, 0, 3); turns > 0; turns--) await nextTurn()
      running -= weight
      if (i % 3 === 0) throw new Error('failed')
      return i
    }, weight),
  )
  const outcomes = await Promise.all(results.map((result) => result.catch(() => 'failed')))
  expect(outcomes).toEqual(weights.map((_, i) => (i % 3 === 0 ? 'failed' : i)))
  expect(begun).toEqual([...weights.keys()])
  expect(peak).toBe(10)
})
