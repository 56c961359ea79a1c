import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { parseExactJson } from '../../../../src/admin/export/exact-json.ts'

const refuse = (text: string): unknown => parseExactJson(text, 'refuse', '').value

describe('parseExactJson', () => {
  it('accepts every double that `JSON.stringify` writes', async () => {
    await fc.assert(
      fc.property(fc.jsonValue(), fc.double({ noNaN: true, noDefaultInfinity: true }), (value, number) => {
        const text = JSON.stringify([value, number, 'id 1234567890123456789 \\"1e999'])
        expect(refuse(text)).toEqual(JSON.parse(text))
      }),
    )
  })

  const exact = [
    '9007199254740991',
    '9007199254740992',
    '1e20',
    '1.0E+20',
    '-100000000000000000000',
    '0e999',
    '0.1234567890123456789',
  ]
  for (const text of exact) {
    it(`accepts the number ${text}`, () => {
      expect(refuse(text)).toBe(Number(text))
    })
  }

  const changed = ['9007199254740993', '-1234567890123456789', '12345678901234567890.5', '1e999', '1e-999']
  for (const number of changed) {
    it(`refuses ${number}, which a double cannot represent, and reports its column`, () => {
      expect(() => refuse(`{"a\\\\":"]",\n "b":[1,${number}]}`)).toThrow(/^column 21: /)
    })
  }

  it('converts all integers of 2^53 or more to BigInt or text on request', () => {
    const text =
      '{"ids":[9007199254740992,1234567890123456789,-7],"1234567890123456789":"1234567890123456789"}'
    expect(parseExactJson(text, 'bigint', '')).toEqual({
      value: {
        ids: [{ $bigint: '9007199254740992' }, { $bigint: '1234567890123456789' }, -7],
        '1234567890123456789': '1234567890123456789',
      },
      isConverted: true,
    })
    expect(parseExactJson('[1234567890123456789]', 'text', '').value).toEqual(['1234567890123456789'])
    expect(() => parseExactJson('1e999', 'text', '')).toThrow('column 1')
  })
})
