import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { type UncontendedRead, UncontendedReads } from '../../../src/client/order/uncontended-reads.ts'

interface Read {
  readonly number: number
  readonly keySlot: number
  ticket?: UncontendedRead<Read>
}

test('`UncontendedReads.take` delivers each pending read of a hash bucket exactly once and in order', async () => {
  const step = fc.record({
    action: fc.constantFrom('add', 'pass', 'answer', 'take'),
    count: fc.oneof(fc.nat(5), fc.nat(900)),
    keySlot: fc.nat(3),
  })
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 40 }), (steps) => {
      const pending = new Set<Read>()
      let taken: Read[] = []
      let count = 0
      const reads = new UncontendedReads<Read>(({ call: read, slot, number }) => {
        if (!pending.delete(read) || slot !== read.number % 7 || number !== read.number)
          throw new Error(`read ${read.number} was taken out with ${slot} and ${number}, or twice`)
        taken.push(read)
      })
      const add = (keySlot: number) => {
        const read: Read = { number: ++count, keySlot }
        read.ticket = reads.add(read, read.number % 7, read.number, keySlot)
        pending.add(read)
        return read
      }
      const answer = (read: Read) => {
        pending.delete(read)
        if (read.ticket !== undefined) reads.remove(read.ticket)
      }
      const take = (keySlot: number) => {
        const expected = [...pending].filter((read) => read.keySlot === keySlot)
        taken = []
        reads.take(keySlot)
        expect(taken.map(({ number }) => number)).toEqual(expected.map(({ number }) => number))
      }
      for (const { action, count: times, keySlot } of steps) {
        if (action === 'take') take(keySlot)
        else if (action === 'answer') for (const read of [...pending].slice(-times)) answer(read)
        else
          for (let i = 0; i < times; i++) {
            const read = add((keySlot + i) % 4)
            if (action === 'pass') answer(read)
          }
      }
      for (const keySlot of [0, 1, 2, 3]) take(keySlot)
    }),
  )
})
