import { expect, it } from 'vitest'
import { type Keyed, KeyTable, slotOf } from '../../../src/kernel/key-table.ts'
import { integerBetween, SeededRandom } from '../../../src/kernel/random.ts'

it.each([
  ['differ', ''],
  ['all map to the same slot', 'x'.repeat(40)],
])('KeyTable behaves like a Map when the last characters of its keys %s', (_, end) => {
  const random = new SeededRandom(1)
  const table = new KeyTable<Keyed>()
  const model = new Map<string, Keyed>()
  let wrong = 0
  for (let step = 0; step < 50_000; step++) {
    const key = `${integerBetween(random, 1000, 6000)}${end}`
    const known = model.get(key)
    if (table.get(key, slotOf(key)) !== known) wrong++
    if (known === undefined) {
      const entry = { key, slot: slotOf(key) }
      table.add(entry)
      model.set(key, entry)
    } else {
      table.delete(known)
      model.delete(key)
    }
  }
  expect([wrong, table.size]).toEqual([0, model.size])
})
