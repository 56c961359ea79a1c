import { deepStrictEqual } from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { RegionHandle } from '../../../../src/client/calls/target.ts'
import { keyIdOf } from '../../../../src/client/codecs/encrypted-value.ts'
import { KeyFetchNeeded } from '../../../../src/client/codecs/late-value.ts'
import { ValueCodec } from '../../../../src/client/codecs/value-codec.ts'
import { Codec } from '../../../../src/wire/operations.ts'
import { codecWith, FORM, keyNamed, ringOf } from '../../../support/clients/encryption-keys.ts'
import { thrownBy } from '../../../support/clients/failures.ts'
import { sized } from '../../../support/runner/test-size.ts'

const REGION = new RegionHandle('default', 'app:')

interface Stored {
  readonly codec: number
  readonly bytes: Uint8Array
}

function encrypt(codec: ValueCodec, value: unknown, key = 'a', encryption?: boolean): Stored {
  codec.encodeFor(REGION, key, value, encryption)
  return { codec: codec.codec, bytes: Uint8Array.from(codec.bytes.subarray(codec.start, codec.end)) }
}

/** Decrypts from the middle of a larger buffer, as a frame would hold the value. */
function decrypt(codec: ValueCodec, { codec: kind, bytes }: Stored, key = 'a', region = REGION): unknown {
  const frame = Buffer.alloc(bytes.length + 20, 0xaa)
  frame.set(bytes, 7)
  const value = codec.decode(kind, frame, 7, 7 + bytes.length, false, region, key)
  frame.fill(0x55)
  return value
}

/**
 * Returns the header of an encrypted value. The header holds the wrapped data key and a counter, which together
 * identify the nonce.
 */
function nonceOf(bytes: Uint8Array): string {
  const end = 2 + (bytes[1] as number) + 44
  return Buffer.from(bytes.subarray(0, end)).toString('latin1')
}

describe('encrypted values', () => {
  const anything = fc.anything({
    withDate: true,
    withMap: true,
    withSet: true,
    withBigInt: true,
    withTypedArray: true,
    withSparseArray: false,
    withNullPrototype: false,
  })
  const value = fc.oneof(
    anything,
    fc.string({ unit: 'grapheme' }),
    fc.double(),
    fc.uint8Array(),
    fc.uint8Array().map((bytes) => Buffer.from(bytes)),
    fc.constantFrom(null, undefined, -0, '', 'text '.repeat(1000)),
  )

  it('are decrypted to the original value, whatever its type', async () => {
    const writer = await codecWith(['k1'])
    const reader = await codecWith(['k2', 'k1'])
    await fc.assert(
      fc.property(value, fc.string({ minLength: 1, unit: 'grapheme', maxLength: 50 }), (given, key) => {
        deepStrictEqual(decrypt(reader, encrypt(writer, given, key), key), given)
      }),
      { numRuns: sized(300, 5000) },
    )
  })

  it.each([64 * 1024 - 1, 64 * 1024, 16 * 1024, 16 * 1024 + 1, 5_000_000])(
    'decryption gives a value of %d bytes its own buffer',
    async (length) => {
      const codec = await codecWith(['k1'])
      const bytes = new Uint8Array(randomBytes(length))
      const found = decrypt(codec, encrypt(codec, bytes)) as Uint8Array
      expect(Buffer.from(found).equals(bytes)).toBe(true)
      expect(found.buffer.byteLength).toBe(length)
    },
  )

  it.each([1, 1000])(
    'a text of %i words round-trips even if the key provider calls the codec during encryption',
    async (words) => {
      let codec: ValueCodec | undefined
      const keys = await ringOf(() => {
        codec?.encode('inner '.repeat(words))
        return [keyNamed('k1')]
      })
      codec = await codecWith([], { keys, nowMs: () => 60_000 })
      expect(decrypt(codec, encrypt(codec, 'outer '.repeat(words)))).toBe('outer '.repeat(words))
    },
  )

  it('round-trip through a custom serializer', async () => {
    const serializer = {
      encode: (given: unknown) => Buffer.from(`<${String(given)}>`),
      decode: (bytes: Uint8Array) => Buffer.from(bytes).toString().slice(1, -1),
    }
    const codec = await codecWith(['k1'], { form: { ...FORM, serializer } })
    expect(decrypt(codec, encrypt(codec, 7))).toBe('7')
  })

  it('reveal neither the plaintext nor its type, and differ on each encryption', async () => {
    const codec = await codecWith(['k1'])
    const secret = 'a secret that is easy to find'
    const first = encrypt(codec, secret)
    expect(first.codec).toBe(Codec.encrypted)
    expect(Buffer.from(first.bytes).includes('secret')).toBe(false)
    expect(Buffer.from(first.bytes).equals(encrypt(codec, secret).bytes)).toBe(false)
    expect(keyIdOf(first.bytes, 0, first.bytes.length)).toBe('k1')
  })

  it('are refused if any byte of them has changed', async () => {
    const codec = await codecWith(['k1'])
    const { codec: kind, bytes } = encrypt(codec, { name: 'Ada' })
    for (let at = 0; at < bytes.length; at++) {
      const changed = Uint8Array.from(bytes)
      changed[at] = (changed[at] as number) ^ (1 << (at % 8))
      expect(thrownBy(() => decrypt(codec, { codec: kind, bytes: changed })).code).toBe('SERIALIZATION')
    }
    for (let end = 0; end < bytes.length; end++)
      expect(thrownBy(() => decrypt(codec, { codec: kind, bytes: bytes.slice(0, end) })).code).toBe(
        'SERIALIZATION',
      )
    expect(decrypt(codec, { codec: kind, bytes })).toEqual({ name: 'Ada' })
  })

  it('cannot be decrypted under another cache key, in another region, or as a published message', async () => {
    const codec = await codecWith(['k1'])
    const stored = encrypt(codec, 'balance: 5', 'account:1')
    expect(decrypt(codec, stored, 'account:1')).toBe('balance: 5')
    const moved = /copied here from another key or region/
    expect(() => decrypt(codec, stored, 'account:2')).toThrow(moved)
    expect(() => decrypt(codec, stored, 'account:1', new RegionHandle('other', 'app:'))).toThrow(moved)
    expect(() => decrypt(codec, stored, 'account:1', new RegionHandle('default', 'ap:'))).toThrow(moved)
    const { codec: kind, bytes } = stored
    expect(() => codec.decodeMessage(kind, bytes, 0, bytes.length, REGION, 'account:1')).toThrow(moved)
    // Decryption depends on the full stored key, so it also succeeds if the caller puts the prefix in the key instead
    // of using a region handle with a prefix.
    expect(decrypt(codec, stored, 'app:account:1', REGION.unprefixed)).toBe('balance: 5')
  })

  it('a client that lacks the encryption key names that key in its error', async () => {
    const stored = encrypt(await codecWith(['k1']), 'secret')
    const other = thrownBy(() => decrypt(new ValueCodec(FORM), stored))
    expect(other.message).toMatch(/encrypted with the key k1: connect with `encryption`/)
    const without = await codecWith(['k2'])
    expect(thrownBy(() => decrypt(without, stored)).message).toMatch(
      /encrypted with the key k1, which this client does not have \(it has k2\)/,
    )
  })

  it('cause a specific error if the client has a different encryption key with the same id', async () => {
    const stored = encrypt(await codecWith(['k1']), 'secret')
    const keys = await ringOf(() => [{ id: 'k1', key: randomBytes(32) }])
    const impostor = await codecWith([], { keys })
    expect(thrownBy(() => decrypt(impostor, stored)).message).toMatch(/the encryption key k1 of this process/)
  })
})

describe('nonces', () => {
  it('never repeat within a process, across processes, or after a rotation of the data key', async () => {
    const seen = new Set<string>()
    let count = 0
    for (let process = 0; process < 20; process++) {
      let nowMs = 0
      const codec = await codecWith(['k1'], { rotationMs: 100, nowMs: () => nowMs })
      for (let i = 0; i < sized(500, 20_000); i++) {
        // Makes the clock jump forwards and backwards.
        if (i % 50 === 0) nowMs += i % 100 === 0 ? 120 : -30
        seen.add(nonceOf(encrypt(codec, i).bytes))
        count++
      }
    }
    expect(seen.size).toBe(count)
  })

  it('the codec switches to a new data key once the rotation interval has passed', async () => {
    let nowMs = 0
    const codec = await codecWith(['k1'], { rotationMs: 1000, nowMs: () => nowMs })
    const dataKeyOf = ({ bytes }: Stored): string => nonceOf(bytes).slice(0, -4)
    const first = encrypt(codec, 1)
    nowMs = 999
    expect(dataKeyOf(encrypt(codec, 1))).toBe(dataKeyOf(first))
    nowMs = 1000
    expect(dataKeyOf(encrypt(codec, 1))).not.toBe(dataKeyOf(first))
    expect(decrypt(codec, first)).toBe(1)
  })
})

describe('a client that is migrating to encryption', () => {
  it('reads unencrypted values, unless it requires encryption', async () => {
    const plain = encrypt(new ValueCodec(FORM), 'clear')
    expect(decrypt(await codecWith(['k1']), plain)).toBe('clear')
    const strict = await codecWith(['k1'], { isRequired: true })
    expect(() => decrypt(strict, plain)).toThrow(/stored unencrypted/)
    expect(() => encrypt(strict, 'x', 'a', false)).toThrow(/requires encryption/)
    expect(decrypt(strict, encrypt(strict, 'x'))).toBe('x')
  })

  it('can enable or disable encryption for a single call', async () => {
    const off = await codecWith(['k1'], { isDefault: false })
    expect(encrypt(off, 'x').codec).toBe(Codec.text)
    expect(encrypt(off, 'x', 'a', true).codec).toBe(Codec.encrypted)
    expect(encrypt(await codecWith(['k1']), 'x', 'a', false).codec).toBe(Codec.text)
    expect(() => encrypt(new ValueCodec(FORM), 'x', 'a', true)).toThrow(/needs a client with keys/)
  })
})

describe('an unknown encryption key', () => {
  it('the client fetches the key from the key provider, and then decrypts the value', async () => {
    let ids = ['k1']
    const codec = await codecWith([], { keys: await ringOf(() => ids.map(keyNamed)) })
    const stored = encrypt(await codecWith(['k2']), { n: 2 })
    ids = ['k2', 'k1']
    const late = thrownBy(() => decrypt(codec, stored))
    expect(late).toBeInstanceOf(KeyFetchNeeded)
    expect(await (late as KeyFetchNeeded).map((value) => [value]).fetchKeyAndDecode()).toEqual([{ n: 2 }])
    expect(decrypt(codec, stored)).toEqual({ n: 2 })
  })

  it('decryption fails without a second fetch if the key provider also lacks the key', async () => {
    const codec = await codecWith(['k1'])
    const stored = encrypt(await codecWith(['k2']), { n: 2 })
    const late = thrownBy(() => decrypt(codec, stored)) as KeyFetchNeeded
    await expect(late.fetchKeyAndDecode()).rejects.toThrow(/with the key k2, which this client does not have/)
    expect(thrownBy(() => decrypt(codec, stored))).not.toBeInstanceOf(KeyFetchNeeded)
  })
})
