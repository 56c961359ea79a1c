/** Tests that an object is refused if it would lose a getter, and that other getters are no obstacle. */

import { deepStrictEqual, strictEqual } from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { isSameValue } from '../../../../src/client/codecs/same-value.ts'
import { ValueCodec } from '../../../../src/client/codecs/value-codec.ts'

function roundTrip(value: unknown, serializer: 'msgpack' | 'json' = 'msgpack'): unknown {
  const codec = new ValueCodec({ serializer, compressFromBytes: 1e9, rawBytesMax: 1e9 })
  codec.encode(value)
  return codec.decode(codec.codec, codec.bytes, codec.start, codec.end)
}

/** Creates an instance of a subclass of `base` that inherits the getter `isBanned` from a class between the two. */
function withGetter<A extends unknown[]>(base: new (...args: A) => object, ...args: A): object {
  class Model extends (base as new (...args: unknown[]) => object) {
    get isBanned(): boolean {
      return true
    }
  }
  class Account extends Model {}
  return new Account(...args)
}

function errorOf(run: () => unknown): unknown {
  try {
    return run()
  } catch (error) {
    return error
  }
}

class Row {
  readonly id = 1
}

describe('the default serializer', () => {
  it.each([
    ['an inherited getter', withGetter(Row)],
    [
      'an own getter that is not enumerable',
      Object.defineProperty(new Row(), 'isBanned', { get: () => true }),
    ],
    ['a getter of an Array subclass', withGetter(Array)],
    ['a getter of the result of toJSON', Object.assign(new Row(), { toJSON: () => withGetter(Row) })],
  ])('refuses an instance with %s, and names the getter and the path', (_, value) => {
    expect(() => roundTrip({ list: [new Row(), value] })).toThrowError(
      /^the value\.list\[1\] is an? \w+ with the getter isBanned, which can't be stored: store plain data/,
    )
  })

  it('stores an instance whose toJSON or own members take the place of its getters', () => {
    const converted = Object.assign(withGetter(Row), { toJSON: () => ({ isBanned: true }) })
    const shadowed = Object.defineProperty(withGetter(Row), 'isBanned', { enumerable: true, get: () => true })
    expect(roundTrip([converted, shadowed])).toEqual([{ isBanned: true }, { id: 1, isBanned: true }])
    expect(() => roundTrip([shadowed, Object.create(Object.getPrototypeOf(shadowed))])).toThrowError(
      'the value[1] is an Account with the getter isBanned',
    )
  })
})

it.each([
  ['Map', withGetter(Map)],
  ['Set', withGetter(Set)],
  ['Error', withGetter(Error)],
  ['RegExp', withGetter(RegExp, 'a')],
  ['Date', withGetter(Date, 5)],
  ['Uint8Array', withGetter(Uint8Array)],
  ['URL', withGetter(URL, 'http://localhost/')],
  ['Temporal.Instant', withGetter(Temporal.Instant, 5n)],
])('a subclass of %s that adds a getter is refused', (_, value) => {
  expect(() => roundTrip(value)).toThrowError('with the getter isBanned')
  expect(() => roundTrip({ value })).toThrowError('with the getter isBanned')
})

it('the serializer json refuses an instance that has only getters, and accepts empty objects', () => {
  class Empty {}
  expect(() => roundTrip({ list: [{}, withGetter(Empty)] }, 'json')).toThrowError(
    'the value.list[1] is an Account with the getter isBanned',
  )
  expect(roundTrip([{}, new Empty(), '{}', new Row()], 'json')).toEqual([{}, {}, '{}', { id: 1 }])
})

it('the errors that Node.js throws are stored with their code', () => {
  const errors = [() => readFileSync(''), () => Buffer.alloc(-1), () => strictEqual(1, 2)].map(errorOf)
  expect(roundTrip(errors)).toMatchObject([
    { code: 'ENOENT' },
    { code: 'ERR_OUT_OF_RANGE' },
    { code: 'ERR_ASSERTION' },
  ])
})

it('isSameValue tells two Temporal objects apart, although they have no members', () => {
  const row = (ns: bigint): object => ({ at: new Temporal.Instant(ns) })
  deepStrictEqual([isSameValue(row(1n), row(1n)), isSameValue(row(1n), row(2n))], [true, false])
})
