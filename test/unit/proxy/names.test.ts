import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { channelOf, keyOf, nameOf } from '../../../src/proxy/data/names.ts'
import { binaryOf } from '../../../src/proxy/resp/reply.ts'

const byte = fc.nat(255).map((code) => String.fromCharCode(code))
const piece = fc
  .constantFrom('*', '€', '😀', '\ufeff', '\u{10fe2a}', '\u{10feff}', '\u{10ff00}')
  .map(binaryOf)

it('the proxy converts any byte string to a valid key or channel name and back without loss', async () => {
  await fc.assert(
    fc.property(fc.string({ unit: fc.oneof(byte, piece, fc.constant('\xed\xa0\x80')) }), (name) => {
      for (const text of [keyOf(name), channelOf(name)])
        expect(nameOf(Buffer.from(text).toString())).toBe(name)
      expect(channelOf(name)).toMatch(/^[^*]+$/)
    }),
    { numRuns: 1000 },
  )
})

it('the proxy does not change a key that is valid UTF-8', () => {
  expect(keyOf(binaryOf('é:€*😀'))).toBe('é:€*😀')
})
