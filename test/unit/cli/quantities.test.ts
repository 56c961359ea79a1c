/** Tests that the command line accepts durations and sizes in the same syntax as cluster.yaml and the client. */

import { InvalidArgumentError } from 'commander'
import { describe, expect, it } from 'vitest'
import { duration, entryTimeToLive, size, timeToLive } from '../../../src/cli/arguments/quantities.ts'
import { roundedSize, typedDuration, typedSize } from '../../../src/kernel/text/unit-text.ts'

describe('a duration', () => {
  it.each([
    ['250ms', 250],
    ['30s', 30_000],
    ['1.5h', 5_400_000],
    ['7d', 604_800_000],
    ['5000', 5000],
  ])('%s is parsed as %i ms', (text, ms) => {
    expect(duration(text)).toBe(ms)
    expect(timeToLive(text)).toBe(ms)
  })

  it.each(['60', '0060', '5 parsecs', '', '-5s', '1e9', '5M'])('%j is refused', (text) => {
    expect(() => duration(text)).toThrow(InvalidArgumentError)
  })

  it('needs a unit if the number is small, and the error suggests units', () => {
    expect(() => timeToLive('60')).toThrow('write 60s or 60ms')
  })

  it.each(['0', 'none', 'never'])('%s means "no expiry" when given as a time to live', (text) => {
    expect(timeToLive(text)).toBe(0)
  })

  it.each(['0', '0s', '0.0h'])(
    '%s is refused as an entry\'s time to live, and the error suggests "never"',
    (text) => {
      expect(() => entryTimeToLive(text)).toThrow('Write never')
    },
  )

  it('"never" is accepted as an entry\'s time to live and means no expiry', () => {
    expect(entryTimeToLive('never')).toBe(0)
    expect(entryTimeToLive('30m')).toBe(1_800_000)
  })
})

describe('a size', () => {
  it.each([
    ['64mb', 67_108_864],
    ['64MB', 67_108_864],
    ['1.5kb', 1536],
    ['0', 0],
    ['100', 100],
  ])('%s is parsed as %i bytes', (text, bytes) => {
    expect(size(text)).toBe(bytes)
  })

  it.each(['64 apples', 'mb', '-1', '0x10'])('%j is refused', (text) => {
    expect(() => size(text)).toThrow(InvalidArgumentError)
  })
})

it('printed durations and sizes can be parsed again', () => {
  for (const ms of [1, 999, 1000, 90_000, 3_600_000, 86_400_000]) expect(duration(typedDuration(ms))).toBe(ms)
  expect(typedDuration(5_400_000)).toBe('90m')
  for (const bytes of [0, 1, 1000, 1024, 1_610_612_736]) expect(size(typedSize(bytes))).toBe(bytes)
  expect(typedSize(1_610_612_736)).toBe('1536mb')
  expect([0, 500, 1_600_000, 3 * 1024 ** 3].map(roundedSize)).toEqual(['0b', '500b', '1.5mb', '3gb'])
})
