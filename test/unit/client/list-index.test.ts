import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { ListIndex } from '../../../src/client/calls/list-index.ts'
import { Glob } from '../../../src/kernel/glob/glob.ts'

const textOf = (...units: string[]) => fc.string({ unit: fc.constantFrom(...units), maxLength: 4 })

it('the candidates of a pattern, a prefix or tags include every affected entry, in the order of the list', async () => {
  const key = textOf('a', 'b', 'é', '*')
  const tags = fc.subarray(['x', 'y', 'z'])
  const query = fc.record({ pattern: textOf('a', 'b', 'é', '*', '?', '[a]', '\\'), prefix: key, tags })
  const list = fc.array(fc.record({ key }), { minLength: 40 })
  await fc.assert(
    fc.property(fc.constantFrom('', 'a'), list, fc.array(query), (keyPrefix, members, queries) => {
      const entries = members.map((member, position) => ({ ...member, position }))
      const index = new ListIndex(keyPrefix, entries)
      for (const { pattern, prefix, tags } of queries) {
        const glob = new Glob(Buffer.from(pattern))
        const matches = ({ key }: { key: string }) =>
          glob.matches(Buffer.from(keyPrefix + key), 0, Buffer.byteLength(keyPrefix + key))
        expect(index.candidates({ pattern: Buffer.from(pattern) }).filter(matches)).toEqual(
          entries.filter(matches),
        )
        expect(index.candidates({ prefix })).toEqual(
          entries.filter(({ key }) => (keyPrefix + key).startsWith(prefix)),
        )
        expect(index.candidates({ tags: new Set(tags) })).toEqual(entries)
      }
    }),
  )
})
