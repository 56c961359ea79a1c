import * as fc from 'fast-check'
import { expect, it, vi } from 'vitest'
import { Glob } from '../../../src/kernel/glob/glob.ts'
import { GlobIndex } from '../../../src/kernel/glob/glob-index.ts'

const bytesOf = (...units: string[]) =>
  fc.string({ unit: fc.constantFrom(...units), maxLength: 7 }).map((text) => Buffer.from(text))

it('GlobIndex finds exactly the patterns that match a key', async () => {
  const patterns = fc.array(
    bytesOf('a', 'abab', 'é', '*', '*', '?', '[a]', '[^a]', '[ab]', '[a-b]', '\\', '['),
    { minLength: 30 },
  )
  await fc.assert(
    fc.property(patterns, bytesOf('a', 'b', 'abab', 'é', '*'), (all, key) => {
      const index = new GlobIndex<number>()
      for (const [i, pattern] of all.entries()) index.add(pattern, i)
      const expected = all.flatMap((pattern, i) => (new Glob(pattern).matches(key, 0, key.length) ? i : []))
      expect(
        index
          .matching(key, key.length)
          .flat()
          .sort((a, b) => a - b),
      ).toEqual(expected)
    }),
  )
})

it.each(['user:#:*', 'product:#:*', '*:user:#', 'product:*:#:x', 'product:*:x'])(
  'GlobIndex tries fewer than 20 of its 1,000 patterns for a key (pattern form: %s)',
  (form) => {
    const index = new GlobIndex<number>()
    for (let i = 0; i < 1000; i++) index.add(Buffer.from(form.replace('#', String(i))), i)
    using matches = vi.spyOn(Glob.prototype, 'matches')
    expect(index.matching(Buffer.from('product:12345'), 13)).toEqual([])
    expect(matches.mock.calls.length).toBeLessThan(20)
  },
)
