/**
 * Tests that every kind of object is either stored correctly or refused with an error that names the offending
 * property. Objects from another realm (VM context) are treated like their equivalents in this realm.
 */

import { deepStrictEqual } from 'node:assert/strict'
import { createHash, createSecretKey } from 'node:crypto'
import { EventEmitter } from 'node:events'
import { createServer } from 'node:http'
import { parse } from 'node:querystring'
import { Readable } from 'node:stream'
import { createContext, runInContext } from 'node:vm'
import { describe, expect, it } from 'vitest'
import { ValueCodec } from '../../../../src/client/codecs/value-codec.ts'

const codec = new ValueCodec({ serializer: 'msgpack', compressFromBytes: 1e9, rawBytesMax: 1e9 })

function roundTrip(value: unknown): unknown {
  codec.encode(value)
  const bytes = Buffer.from(codec.bytes.subarray(codec.start, codec.end))
  return codec.decode(codec.codec, bytes, 0, bytes.length)
}

function proxyOf(target: object): object {
  return new Proxy(target, {})
}

class Secret {
  readonly #text = 'x'
  isSecret(text: string): boolean {
    return text === this.#text
  }
}
class Compiled {
  constructor() {
    _Compiled_text.set(this, 'x')
  }
}
// Imitates the WeakMap into which TypeScript compiles a private field for older JavaScript targets.
const _Compiled_text = new WeakMap<object, string>()
class Countdown {
  *[Symbol.iterator](): Generator<number> {
    yield 1
  }
}
class Query {
  // biome-ignore lint/suspicious/noThenProperty: imitates a query builder, which can be awaited
  then(): void {}
}
class OwnHeaders extends Headers {
  readonly source = 'cache'
}
async function* yieldNothing(): AsyncGenerator<never> {}

const LEAVE_OUT = 'leave it out or convert it'
const ITEMS = 'store its items, [...it]'
const READ = 'read it, and store what it yields'
const BODY = 'store what its text() or arrayBuffer() resolves to'
const OWN = 'store its content, or give its class a toJSON method'

const REFUSED: readonly (readonly [what: string, advice: string, value: unknown])[] = [
  ['a function', LEAVE_OUT, () => 1],
  ['a symbol', LEAVE_OUT, Symbol('x')],
  ['a symbol', LEAVE_OUT, Object(Symbol('x'))],
  ['a Promise', 'await it first', Promise.resolve(1)],
  ['a Query', 'await it first', new Query()],
  ['a WeakMap', LEAVE_OUT, new WeakMap()],
  ['a WeakSet', LEAVE_OUT, new WeakSet()],
  ['a WeakRef', LEAVE_OUT, new WeakRef({})],
  ['a SharedArrayBuffer', LEAVE_OUT, new SharedArrayBuffer(1)],
  ['a Response', BODY, new Response('text')],
  ['a Request', BODY, new Request('http://127.0.0.1/')],
  ['a Blob', BODY, new Blob(['text'])],
  ['a File', BODY, new File(['text'], 'a.txt')],
  ['a Headers', ITEMS, new Headers({ etag: 'x' })],
  ['a Headers', ITEMS, new OwnHeaders({ etag: 'x' })],
  ['a Headers', ITEMS, proxyOf(new Headers({ etag: 'x' }))],
  ['a FormData', ITEMS, new FormData()],
  ['a URLSearchParams', ITEMS, new URLSearchParams('page=2')],
  ['a ReadableStream', READ, new ReadableStream()],
  ['a Readable', READ, Readable.from(['a'])],
  ['a Hash', READ, createHash('sha256')],
  ['an AbortSignal', LEAVE_OUT, new AbortController().signal],
  ['an Event', LEAVE_OUT, new Event('x')],
  ['a KeyObject', LEAVE_OUT, createSecretKey(Buffer.from('a'))],
  ['an Intl.NumberFormat', LEAVE_OUT, new Intl.NumberFormat('en')],
  ['an Array Iterator', ITEMS, [1, 2].values()],
  ['a Map Iterator', ITEMS, new Map([[1, 2]]).entries()],
  ['a RegExp String Iterator', ITEMS, 'aa'.matchAll(/a/g)],
  ['a Generator', ITEMS, new Countdown()[Symbol.iterator]()],
  ['an AsyncGenerator', READ, yieldNothing()],
  ['a Countdown', ITEMS, new Countdown()],
  ['a Secret', OWN, new Secret()],
  ['a Compiled', OWN, new Compiled()],
  ['a Proxy', 'store the object behind it', proxyOf(new Date(5))],
  ['a Proxy', 'store the object behind it', proxyOf(new Uint8Array(2))],
  ['a Date without content', LEAVE_OUT, Object.create(Date.prototype)],
]

class Point {
  readonly x = 1
  readonly #secret = 2
  sum(): number {
    return this.x + this.#secret
  }
}
class Empty {}
class Optional {
  declare name?: string
  isNamed(): boolean {
    return this.name !== undefined
  }
}
class Store extends EventTarget {
  readonly items = [1]
}
class Day extends Date {}
/** Imitates PreciseDate of Google's client libraries, whose ISO string has more digits than a Date can hold. */
class PreciseDate extends Date {
  override toISOString(): string {
    return '1970-01-01T00:00:00.005000001Z'
  }
}
class Bytes extends Uint8Array {}
class Money {
  toJSON(): unknown {
    return new Number(5)
  }
}

const STORED: readonly (readonly [name: string, value: unknown, expected: unknown])[] = [
  ['the visible properties of a class instance', new Point(), { x: 1 }],
  ['a class instance without properties', new Empty(), {}],
  ['an object whose members are optional', new Optional(), {}],
  ['a class instance that emits events', new Store(), { items: [1] }],
  ['the result of parsing an empty query string', parse(''), {}],
  ['a parsed query string', parse('a=1'), { a: '1' }],
  ['the result of toJSON', new Money(), 5],
  ['boxed values', [new String('a'), new Number(1), new Boolean(false), Object(5n)], ['a', 1, false, 5n]],
  ['an instance of a Date subclass', new Day(5), new Date(5)],
  [
    'an instance of a Date subclass with its own string format',
    new PreciseDate(5),
    '1970-01-01T00:00:00.005000001Z',
  ],
  ['an instance of a Uint8Array subclass', new Bytes([1, 2]), new Uint8Array([1, 2])],
  ['a Proxy of an object', proxyOf({ a: [proxyOf([1])] }), { a: [[1]] }],
  ['a string that begins with U+FEFF', '\ufeffa', '\ufeffa'],
]

describe('encoding an object', () => {
  it.each(REFUSED)('refuses %s with the advice: %s', (what, advice, value) => {
    expect(() => roundTrip({ list: [value] })).toThrowError(
      expect.objectContaining({
        code: 'SERIALIZATION',
        message: `the value.list[0] is ${what}, which can't be stored: ${advice}`,
      }),
    )
    expect(() => roundTrip(value)).toThrowError(`the value is ${what}, which`)
  })

  it.each(STORED)('stores %s', (_, value, expected) => {
    deepStrictEqual(roundTrip({ value }), { value: expected })
    deepStrictEqual(roundTrip(value), expected)
  })

  it('refuses a server object, and names one of its getters', () => {
    expect(() => roundTrip(createServer())).toThrowError('the value is a Server with the getter listening')
    expect(roundTrip(Object.assign(new EventEmitter(), { a: 1 }))).toMatchObject({ a: 1 })
  })

  it('names the property whose getter or toJSON throws', () => {
    const fail = (): never => {
      throw new Error('closed')
    }
    const getter = { row: Object.defineProperty({}, 'id', { enumerable: true, get: fail }) }
    expect(() => roundTrip(getter)).toThrowError('the value.row.id could not be read: Error: closed')
    class Row {
      toJSON = fail
    }
    expect(() => roundTrip({ row: new Row() })).toThrowError('the value.row could not be read: Error: closed')
    const revocable = Proxy.revocable({}, {})
    revocable.revoke()
    expect(() => roundTrip({ a: revocable.proxy })).toThrowError('the value.a could not be read: TypeError')
    expect(() => roundTrip({ a: proxyOf(new Map()) })).toThrowError(
      'the value.a could not be read: TypeError',
    )
  })
})

describe('extra properties on built-in objects', () => {
  it('the codec stores the named properties of a regular expression match', () => {
    const match = 'ab'.match(/(?<first>a)/) as RegExpMatchArray
    const read = roundTrip({ match }) as { match: RegExpMatchArray }
    expect([...read.match]).toEqual(['a', 'a'])
    expect(read.match).toMatchObject({ index: 0, input: 'ab', groups: { first: 'a' } })
  })

  it('the codec stores the non-function properties of Array, Map and Set subclasses', () => {
    class Rows extends Array<number> {
      readonly columns = ['id']
      readonly release = (): void => {}
    }
    class Index extends Map<number, number> {
      readonly of = 'id'
    }
    const rows = roundTrip(Rows.from([1, 2])) as Rows
    expect([Array.isArray(rows), ...rows]).toEqual([true, 1, 2])
    expect(Object.entries(rows).slice(2)).toEqual([['columns', ['id']]])
    const index = roundTrip(new Index([[1, 2]])) as Index
    expect([index instanceof Map, index.get(1), index.of]).toEqual([true, 2, 'id'])
  })

  it('the codec preserves whether each property of an error is enumerable', () => {
    const invalid = Object.assign(new Error('invalid'), { errors: { name: 'missing' }, code: 5 })
    const read = roundTrip(invalid) as typeof invalid
    expect(Object.entries(read)).toEqual([
      ['errors', { name: 'missing' }],
      ['code', 5],
    ])
    const failed = roundTrip(new AggregateError([1], 'all', { cause: 2 })) as AggregateError
    expect([failed.errors, failed.cause, Object.keys(failed)]).toEqual([[1], 2, []])
  })
})

describe('values from another realm (VM context)', () => {
  const realm = createContext({})
  const kinds: Readonly<Record<string, unknown>> = {
    '({ a: 1, b: [{ c: null }] })': { a: 1, b: [{ c: null }] },
    '[1, , 3]': Object.assign([1], { 2: 3 }),
    'new Date(5)': new Date(5),
    'new Map([[1, new Set([2])]])': new Map([[1, new Set([2])]]),
    'new Set([new Map()])': new Set([new Map()]),
    '/a\\/b/gi': /a\/b/gi,
    'new Uint8Array([1, 2])': new Uint8Array([1, 2]),
    'new Uint8ClampedArray([1, 300])': new Uint8ClampedArray([1, 255]),
    'new Float64Array([1.5, 2]).subarray(1)': new Float64Array([2]),
    'new BigInt64Array([5n])': new BigInt64Array([5n]),
    'new Uint8Array([1, 2]).buffer': new Uint8Array([1, 2]).buffer,
    'new DataView(new ArrayBuffer(2), 1)': new DataView(new ArrayBuffer(1)),
    '[new String("a"), new Number(5), new Boolean(true), Object(5n)]': ['a', 5, true, 5n],
    'class Point { x = 1 }; new Point()': { x: 1 },
    'Object.create(null)': {},
  }

  it.each(Object.entries(kinds))('%s is stored like its equivalent in this realm', (code, expected) => {
    const value: unknown = runInContext(code, realm)
    deepStrictEqual(roundTrip(value), expected)
    deepStrictEqual(roundTrip({ a: [value] }), { a: [expected] })
  })

  it('an error keeps its class, cause and properties', () => {
    const code = 'Object.assign(new RangeError("far", { cause: new Error("why") }), { limit: 5 })'
    const read = roundTrip(runInContext(code, realm)) as RangeError & { limit: number }
    expect(read).toBeInstanceOf(RangeError)
    expect([read.message, read.limit, (read.cause as Error).message]).toEqual(['far', 5, 'why'])
    expect(read.cause).toBeInstanceOf(Error)
    const many = roundTrip(runInContext('new AggregateError([new Error("a")])', realm)) as AggregateError
    expect(many).toBeInstanceOf(AggregateError)
    expect(many.errors[0]).toBeInstanceOf(Error)
  })

  it('an invalid date round-trips', () => {
    const read = roundTrip(runInContext('new Date(NaN)', realm)) as Date
    expect([read instanceof Date, read.getTime()]).toEqual([true, Number.NaN])
  })

  it('objects without storable content, such as promises and iterators, are refused', () => {
    for (const code of ['Promise.resolve()', 'new WeakMap()', '[1].values()', 'new Intl.Collator()']) {
      expect(() => roundTrip({ a: runInContext(code, realm) })).toThrowError(/^the value\.a is an? /)
    }
  })
})
