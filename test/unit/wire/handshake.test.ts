/**
 * Tests the handshake frames with which both sides of a stream introduce themselves, and the handling of incompatible
 * versions and malformed frames.
 */

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { ByteReader } from '../../../src/kernel/bytes.ts'
import { CacheError, ERROR_KINDS, type ErrorCode } from '../../../src/kernel/errors.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { FrameType, openFrame, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN } from '../../../src/wire/frames.ts'
import {
  decodeError,
  decodeHello,
  decodeWelcome,
  encodeError,
  encodeHello,
  encodeWelcome,
  type Hello,
  negotiate,
  type Welcome,
} from '../../../src/wire/handshake.ts'
import { textOfBytes } from '../../support/generators/arbitrary-text.ts'
import { mutated, noise } from '../../support/generators/hostile-bytes.ts'
import { sized } from '../../support/runner/test-size.ts'

const NEXT = PROTOCOL_VERSION_MAX + 1
const HELLO: Hello = {
  versionMin: PROTOCOL_VERSION_MIN,
  versionMax: PROTOCOL_VERSION_MAX,
  lane: 'operations',
  session: '0123456789abcdef',
  streamNumber: 3,
  clusterId: 'ab'.repeat(16),
  clientName: 'shop',
  token: 'secret',
  timeoutMs: 2000,
}

const WELCOME: Welcome = {
  version: 1,
  clusterId: 'cd'.repeat(16),
  nodeId: 'node1',
  incarnation: '0011223344556677',
  keyBytesMax: 1024,
  valueBytesMax: 16 * 1024 ** 2,
  creditBytes: 4 * 1024 ** 2,
  operationsMax: 16_384,
  topology: Uint8Array.of(1, 2, 3),
}

/** Asserts that the frame has the given type, and returns a reader that is positioned after the type byte. */
function readerAfterType(message: Uint8Array, type: FrameType): ByteReader {
  const r = new ByteReader(openFrame(message))
  expect(r.uint8()).toBe(type)
  return r
}

const short = textOfBytes(128)
const hex = (digits: number): fc.Arbitrary<string> =>
  fc.string({ unit: fc.constantFrom(...'0123456789abcdef'), minLength: digits, maxLength: digits })

describe('a HELLO frame', () => {
  it('round-trips unchanged', async () => {
    const hello = fc.record<Hello>({
      versionMin: fc.constant(PROTOCOL_VERSION_MIN),
      versionMax: fc.integer({ min: PROTOCOL_VERSION_MAX, max: 0xffff }),
      lane: fc.constantFrom('operations', 'bulk'),
      session: hex(16),
      streamNumber: fc.nat(),
      clusterId: fc.oneof(fc.constant(''), hex(32)),
      clientName: short,
      token: short,
      timeoutMs: fc.nat(),
    })
    await fc.assert(
      fc.property(hello, (sent) => {
        expect(decodeHello(readerAfterType(encodeHello(sent), FrameType.hello))).toEqual(sent)
      }),
    )
  })

  it('rounds a fractional timeout up, so that it never becomes 0', () => {
    expect(
      decodeHello(readerAfterType(encodeHello({ ...HELLO, timeoutMs: 0.2 }), FrameType.hello)).timeoutMs,
    ).toBe(1)
  })

  it('an unsupported protocol version causes an error that states the versions of both sides', () => {
    const message = encodeHello({ ...HELLO, versionMin: NEXT, versionMax: 99 })
    const decode = (): Hello => decodeHello(readerAfterType(message, FrameType.hello))
    expect(decode).toThrow(expect.objectContaining({ code: 'VERSION_MISMATCH' }))
    expect(decode).toThrow(`to ${PROTOCOL_VERSION_MAX}, the other side ${NEXT} to 99: upgrade that node`)
  })

  it('a client of a release before 1.5.0 is refused with the upgrade step', () => {
    const message = encodeHello({ ...HELLO, versionMin: 1, versionMax: 12 })
    expect(() => decodeHello(readerAfterType(message, FrameType.hello))).toThrow(
      '1 to 12: upgrade the other side to ringcache 1.5.0 or later',
    )
  })

  it('is refused if it lacks the magic number', () => {
    const body = openFrame(encodeHello(HELLO)).slice()
    body[1] = 0
    expect(() => decodeHello(new ByteReader(body, 1))).toThrow(
      expect.objectContaining({ code: 'PROTOCOL_ERROR' }),
    )
  })

  it('is refused if a name or token is too long', () => {
    for (const long of [
      { clientName: 'x'.repeat(129) },
      { token: 'x'.repeat(32_769) },
      { clusterId: 'x'.repeat(65) },
    ]) {
      const message = encodeHello({ ...HELLO, ...long })
      expect(() => decodeHello(readerAfterType(message, FrameType.hello))).toThrow(/bytes exceeds the/)
    }
  })
})

describe('version negotiation', () => {
  it.each([
    [1, PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MIN],
    [0, NEXT, PROTOCOL_VERSION_MAX],
    [1, 65_535, PROTOCOL_VERSION_MAX],
  ])('answers an offer of versions %d to %d with version %d', (min, max, version) => {
    expect(negotiate(min, max)).toBe(version)
  })

  it.each([
    [NEXT, NEXT + 1],
    [0, 0],
    [6, 5],
  ])('fails if the peer offers only versions %d to %d', (min, max) => {
    expect(() => negotiate(min, max)).toThrow(expect.objectContaining({ code: 'VERSION_MISMATCH' }))
  })
})

describe('a WELCOME frame', () => {
  it('round-trips unchanged', () => {
    expect(decodeWelcome(readerAfterType(encodeWelcome(WELCOME), FrameType.welcome))).toEqual(WELCOME)
    const empty = { ...WELCOME, topology: new Uint8Array(0) }
    expect(decodeWelcome(readerAfterType(encodeWelcome(empty), FrameType.welcome))).toEqual(empty)
  })
})

describe('an ERROR frame', () => {
  it('round-trips with its code and message, for every error code', () => {
    for (const code of Object.keys(ERROR_KINDS) as ErrorCode[]) {
      const error = decodeError(readerAfterType(encodeError(code, `why: ü ${code}`), FrameType.error))
      expect(error).toMatchObject({ code, message: `why: ü ${code}` })
    }
  })
})

describe('random or corrupted bytes', () => {
  it.each([
    ['HELLO', encodeHello(HELLO), decodeHello],
    ['WELCOME', encodeWelcome(WELCOME), decodeWelcome],
    ['ERROR', encodeError('OVERLOADED', 'the queue is full'), decodeError],
  ] as const)(
    'the %s decoder throws no errors other than PROTOCOL_ERROR and VERSION_MISMATCH',
    (_, message, decode) => {
      const random = new SeededRandom(2)
      const valid = openFrame(message)
      for (let i = 0; i < sized(600, 30_000); i++) {
        // Two of every three inputs keep a valid header (magic number and versions), so that the decoder reaches the
        // later fields.
        const bytes = i % 3 === 0 ? noise(random, 80) : mutated(random, valid, 7)
        try {
          decode(new ByteReader(bytes, Math.min(1, bytes.length)))
        } catch (error) {
          expect(error).toBeInstanceOf(CacheError)
          expect(['PROTOCOL_ERROR', 'VERSION_MISMATCH']).toContain((error as CacheError).code)
        }
      }
    },
  )
})
