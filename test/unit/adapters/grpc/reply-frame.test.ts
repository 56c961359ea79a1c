import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { frameOf } from '../../../../src/adapters/grpc/server/reply-frame.ts'
import { dataOf, type StreamReply } from '../../../../src/wire/services/cache-streams.ts'
import { encodeReply } from '../../../support/protocol/grpc-stub.ts'

/** The sizes lie around those at which a length needs one more byte. */
const data = fc
  .tuple(fc.constantFrom(0, 100, 16_350), fc.nat(40))
  .map(([base, more]) => Buffer.alloc(base + more, 'abc'))
const value = fc.record({ data, encoding: fc.constantFrom('BYTES', 'JSON'), lz4: fc.boolean() })
const name = fc.string({ unit: 'grapheme', maxLength: 200, size: 'max' })
const change = fc.record(
  { type: fc.constant('CHANGE_SET'), key: name, value },
  { requiredKeys: ['type', 'key'] },
)

it.for<[string, fc.Arbitrary<StreamReply>]>([
  ['Subscribe', fc.record({ message: fc.record({ channel: name, value }) })],
  ['Watch', fc.record({ change, cursor: name })],
  ['Watch', fc.record({ gap: fc.constant({}), cursor: name })],
])(
  'the frame around the data of a reply of %s gives the bytes that grpc-js would send',
  async ([method, replies]) => {
    const property = fc.property(replies, (reply) => {
      const { head, tail } = frameOf(reply, (one) => encodeReply(method, one))
      const bytes = Buffer.concat([head, dataOf(reply), tail])
      const expected = encodeReply(method, reply)
      expect([bytes[0], bytes.readUInt32BE(1)]).toEqual([0, expected.length])
      expect(bytes.subarray(5).equals(expected)).toBe(true)
    })
    await fc.assert(property)
  },
)
