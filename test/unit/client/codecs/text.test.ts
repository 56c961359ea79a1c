import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { decodeText, LONG_TEXT_BYTES } from '../../../../src/client/codecs/text.ts'
import { sized } from '../../../support/runner/test-size.ts'

it('`decodeText` matches `Buffer.toString` for long strings, even with a byte order mark or invalid bytes', async () => {
  const part = fc.oneof(
    fc.string({ unit: 'binary' }).map((text) => Buffer.from(text)),
    fc.constantFrom('', '\ufeff', '\ufffe', 'é', '\0').map((text) => Buffer.from(text)),
    fc.uint8Array({ maxLength: 4 }),
  )
  await fc.assert(
    fc.property(part, part, (head, tail) => {
      const bytes = Buffer.concat([
        Buffer.of(0xe2),
        head,
        Buffer.alloc(LONG_TEXT_BYTES, 'x'),
        tail,
        Buffer.of(0x82),
      ])
      expect(decodeText(bytes, 1, bytes.length - 1)).toBe(bytes.toString('utf8', 1, bytes.length - 1))
    }),
    { numRuns: sized(300, 3000) },
  )
})
