import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { parseExpiryMs, parseTimeMs, parseTtlMs } from '../../../../src/admin/export/times.ts'

const NOW_MS = Date.UTC(2026, 11, 19)

describe('parseTimeMs', () => {
  it('parses the `toISOString` output of any date', async () => {
    await fc.assert(
      fc.property(fc.date({ noInvalidDate: true }), (date) => {
        expect(parseTimeMs(date.toISOString(), 'it')).toBe(date.getTime())
      }),
    )
  })

  const noon = Date.UTC(2027, 0, 31, 12)
  const same = [
    '2027-01-31T12:00:00Z',
    '2027-01-31 12:00:00+00:00',
    '2027-01-31T13:00+01',
    '2027-01-31T13:00:00.000+0100',
    '2027-01-31t04:30:00,000 -07:30',
  ]
  for (const text of same) {
    it(`parses ${text} as noon UTC`, () => {
      expect(parseTimeMs(text, 'it')).toBe(noon)
    })
  }

  it('returns midnight UTC if only the date is given', () => {
    expect(parseTimeMs('2027-01-31', 'it')).toBe(Date.UTC(2027, 0, 31))
  })

  const refused: readonly (readonly [unknown, string])[] = [
    ['02/03/2027', 'write a time in ISO 8601 with its time zone'],
    ['31.01.2027', 'write a time in ISO 8601 with its time zone'],
    ['Sun Jan 31 2027', 'write a time in ISO 8601 with its time zone'],
    [5, 'write a time in ISO 8601 with its time zone'],
    ['2027-01-31 13:00:00', 'without a time zone; write "2027-01-31T13:00:00Z" for UTC'],
    ['2027-02-30', 'a day that does not exist'],
    ['2027-13-01', 'a day that does not exist'],
    ['2027-01-31T25:00Z', 'a time that does not exist'],
  ]
  for (const [text, message] of refused) {
    it(`refuses ${JSON.stringify(text)}`, () => {
      expect(() => parseTimeMs(text, 'it')).toThrow(message)
    })
  }
})

describe('parseExpiryMs', () => {
  it('accepts an ISO 8601 time or a number of milliseconds since 1970', () => {
    expect(parseExpiryMs('2027-01-31T12:00:00Z')).toBe(Date.UTC(2027, 0, 31, 12))
    expect(parseExpiryMs(1_700_000_000_000)).toBe(1_700_000_000_000)
  })

  const refused: readonly (readonly [unknown, string])[] = [
    [1_700_000_000, 'in seconds instead of milliseconds; write 2023-11-14T22:13:20.000Z, or 1700000000000'],
    ['1970-01-20T16:13:20Z', 'in seconds instead of milliseconds; write 2023-11-14T22:13:20.000Z'],
    [1_700_000_000_000_000, 'microseconds since 1970'],
    [1_700_000_000_000_000_000, 'nanoseconds since 1970'],
    [-1, 'omit it for an entry that does not expire'],
  ]
  for (const [value, message] of refused) {
    it(`refuses ${value}, and suggests what the user probably meant`, () => {
      expect(() => parseExpiryMs(value)).toThrow(message)
    })
  }
})

describe('parseTtlMs', () => {
  it('accepts a duration with a unit, or never', () => {
    expect(parseTtlMs('1h', NOW_MS)).toBe(3_600_000)
    expect(parseTtlMs('never', NOW_MS)).toBeUndefined()
  })

  it.each([60, 1800, '1800', 1_209_600, 3_600_000])('refuses %j, and shows it with both units', (ttl) => {
    expect(() => parseTtlMs(ttl, NOW_MS)).toThrow(
      `write "${ttl}s" for seconds, or "${ttl}ms" for milliseconds`,
    )
  })

  it.each([
    [0, 'omit it'],
    [-1, 'omit it'],
    [NOW_MS + 60_000, 'use "expiresAt"'],
    ['soon', '"ttl" is "soon"; write a duration with a unit'],
  ])('says what to write instead of %j', (ttl, advice) => {
    expect(() => parseTtlMs(ttl, NOW_MS)).toThrow(advice)
  })
})
