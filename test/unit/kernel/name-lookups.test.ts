import { expect, it } from 'vitest'
import { NameLookups } from '../../../src/kernel/name-lookups.ts'

function resolver() {
  const clock = { ms: 0, monotonicMs: () => clock.ms }
  const lookups = new NameLookups<boolean>(clock)
  const running: { name: string; answer(isFound: boolean): void }[] = []
  const done: string[] = []
  return {
    clock,
    done,
    running: () => running.map(({ name }) => name),
    answer: (isFound: boolean, index = 0) => running.splice(index, 1)[0]?.answer(isFound),
    lookUp: (name: string, isWanted = true) =>
      lookups.lookUp({
        name,
        isAdvertised: name !== 'given',
        isWanted: () => isWanted,
        ask: (answered) => running.push({ name, answer: (isFound) => answered(isFound, isFound) }),
        done: () => done.push(name),
      }),
  }
}

it('unknown advertised names are looked up one at a time, and a given name does not wait for them', () => {
  const { lookUp, running, answer } = resolver()
  lookUp('a.local')
  lookUp('abandoned.local', false)
  for (const name of ['b.local', 'c.local', 'given']) lookUp(name)
  expect(running()).toEqual(['a.local', 'given'])
  answer(false)
  expect(running()).toEqual(['given', 'b.local'])
})

it('the names of a domain are looked up together once one of them was found', () => {
  const { lookUp, running, answer } = resolver()
  for (const name of ['a.local', 'b.local', 'c.local']) lookUp(name)
  answer(true)
  expect(running()).toEqual(['b.local', 'c.local'])
})

it('attempts share a look-up, and an overdue one is repeated once', () => {
  const { clock, lookUp, running, answer, done } = resolver()
  lookUp('given')
  lookUp('given')
  expect(running()).toHaveLength(1)
  for (const ms of [1000, 2000]) {
    clock.ms = ms
    lookUp('given')
  }
  expect(running()).toHaveLength(2)
  answer(true, 1)
  expect(done).toHaveLength(4)
})
