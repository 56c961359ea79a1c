/**
 * Stores an instance of every built-in class with each serializer, and reads it from the node and from a near cache.
 * A class that a new release of Node.js adds fails the first test until it has a sample here.
 */

import { inspect } from 'node:util'
import { deserialize, serialize } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { describe, expect, it, onTestFinished } from 'vitest'
import { prototypesOf } from '../../../src/client/codecs/value-form.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { avro } from '../../../src/integrations/avro.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'

const bytes = (): ArrayBuffer => Uint8Array.from({ length: 16 }, (_, i) => i + 1).buffer
const ZONED = Temporal.ZonedDateTime.from('2027-10-31T02:30:00.000000001+01:00[Europe/Zurich]')
const DATES = [ZONED, ZONED.withCalendar('hebrew'), ZONED.withCalendar('japanese')].map((at) =>
  at.toPlainDate(),
)

/** The values that the default serializer returns unchanged. */
const EXACT: readonly object[] = [
  { a: 1 },
  [1],
  new Date(5),
  /a/giu,
  new Map([[ZONED, 1]]),
  new Set([1]),
  ...[Error, EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError].map(
    (type) => new type('failed', { cause: 1 }),
  ),
  new AggregateError([1], 'failed'),
  new SuppressedError(new Error('close failed'), new RangeError('query failed'), 'both failed'),
  new DOMException('too late', 'AbortError'),
  bytes(),
  new DataView(bytes()),
  Buffer.from(bytes()),
  ...[Int8Array, Uint8Array, Uint8ClampedArray, Int16Array, Uint16Array].map((type) => new type(bytes())),
  ...[Int32Array, Uint32Array, Float32Array, Float64Array].map((type) => new type(bytes())),
  new BigInt64Array(bytes()),
  new BigUint64Array(bytes()),
  Float16Array.of(0.5, -0, Number.NaN, 65_504),
  new URL('http://ada@localhost/a?b=c#d'),
  ZONED,
  ZONED.withCalendar('hebrew'),
  new Temporal.ZonedDateTime(0n, '+05:30'),
  // Until 1911 this zone had an offset with seconds, which the text of a time rounds to minutes.
  Temporal.ZonedDateTime.from('1900-01-01T00:00[Europe/Paris]'),
  ZONED.toInstant(),
  new Temporal.Instant(-8_640_000_000_000_000_000_000n),
  ZONED.toPlainTime(),
  ZONED.withCalendar('hebrew').toPlainDateTime(),
  ...DATES.flatMap((date) => [date, date.toPlainYearMonth(), date.toPlainMonthDay()]),
  new Temporal.Duration(),
  new Temporal.Duration(1, 2, 3, 4, 50, 90, 70, 1500, 2500, 2 ** 60).negated(),
]

/** Instances of the other classes that can be created without opening anything. No serializer can store them. */
const REFUSED: readonly object[] = [
  () => {},
  Object(Symbol('a')),
  Promise.resolve(1),
  [1].values(),
  new WeakMap(),
  new WeakSet(),
  new WeakRef(ZONED),
  new FinalizationRegistry(() => {}),
  new SharedArrayBuffer(1),
  new DisposableStack(),
  new AsyncDisposableStack(),
  new Intl.Collator('en'),
  new Intl.DateTimeFormat('en'),
  new Intl.DurationFormat('en'),
  new Intl.ListFormat('en'),
  new Intl.NumberFormat('en'),
  new Intl.PluralRules('en'),
  new Intl.RelativeTimeFormat('en'),
  new Intl.Segmenter('en'),
  new Intl.Locale('en'),
  new Intl.DisplayNames('en', { type: 'region' }),
]

const GLOBALS = globalThis as unknown as Readonly<Record<string, new (...args: unknown[]) => object>>

/** The classes that Node.js adds to the language and that hold data, with arguments for their constructors. */
const PLATFORM: readonly object[] = Object.entries({
  AbortController: [],
  Blob: [['a']],
  CloseEvent: ['a'],
  CountQueuingStrategy: [{ highWaterMark: 1 }],
  CustomEvent: ['a'],
  ErrorEvent: ['a'],
  Event: ['a'],
  File: [['a'], 'a.txt'],
  FormData: [],
  Headers: [{ etag: 'a' }],
  MessageEvent: ['a'],
  QuotaExceededError: ['full', { quota: 1 }],
  ReadableStream: [],
  Request: ['http://localhost/'],
  Response: ['a'],
  TextDecoder: [],
  TextEncoder: [],
  TransformStream: [],
  URLPattern: [{ pathname: '/a' }],
  URLSearchParams: ['a=1'],
  WritableStream: [],
}).map(([name, args]) => new (GLOBALS[name] as new (...args: unknown[]) => object)(...args))

/** Describes an object by its class, its members and the results of its getters, which hold all of Temporal's content. */
function contentOf(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value
  const getters = prototypesOf(value)
    .flatMap((prototype) => Object.entries(Object.getOwnPropertyDescriptors(prototype)))
    .filter(
      ([name, { get }]) => get !== undefined && !['buffer', 'parent', 'offset', 'byteOffset'].includes(name),
    )
  const names = [...Object.getOwnPropertyNames(value), ...getters.map(([name]) => name)].sort()
  return {
    prototype: Object.getPrototypeOf(value).constructor,
    text: value instanceof Error ? String(value) : inspect(value),
    keys: Object.keys(value),
    members: names.map((name) => [name, contentOf(Reflect.get(value, name))]),
  }
}

/** Stores each value, and calls `check` with its refusal or with each result of three reads. */
async function storeEach(
  options: ConnectOptions,
  values: readonly object[],
  check: (value: object, outcome: { readonly read: unknown } | 'refused') => void,
): Promise<void> {
  const cluster = await createTestCluster({ nodes: 1 })
  onTestFinished(() => cluster.close())
  const cache = await cluster.connect<{ member: unknown }>(options)
  const store = async (value: object, key: string): Promise<void> => {
    const error = await cache.set(key, { member: value }).then(
      () => undefined,
      (failure: unknown) => failure,
    )
    if (error !== undefined) {
      expect(error).toMatchObject({ code: 'SERIALIZATION' })
      return check(value, 'refused')
    }
    for (let i = 0; i < 3; i++) check(value, { read: (await cache.get(key))?.member })
    if (options.nearCache !== undefined) check(value, { read: cache.peek(key)?.member })
  }
  await cluster.run(Promise.all(values.map((value, i) => store(value, `value:${i}`))))
}

function expectExact(value: object, outcome: { readonly read: unknown } | 'refused'): void {
  expect(outcome === 'refused' ? outcome : contentOf(outcome.read), inspect(value)).toEqual(contentOf(value))
}

function expectRefused(value: object, outcome: unknown): void {
  expect(outcome, inspect(value)).toBe('refused')
}

it('every class of the language has a sample', () => {
  const names: string[] = runInNewContext('Object.getOwnPropertyNames(globalThis)')
  const classes = [
    ...names.map((name) => GLOBALS[name]),
    ...[Temporal, Intl].flatMap((space) =>
      Object.getOwnPropertyNames(space).map((name) => Reflect.get(space, name)),
    ),
  ].filter((type) => typeof type === 'function' && type.prototype !== undefined)
  const missing = classes.filter((type) => ![...EXACT, ...REFUSED].some((value) => value instanceof type))
  // These four wrap primitives, and are stored as those primitives.
  expect(missing.map(({ name }) => name).sort()).toEqual(['BigInt', 'Boolean', 'Number', 'String'])
})

describe.each<[string, ConnectOptions]>([
  ['from the node', {}],
  ['through a near cache', { nearCache: {} }],
  ['through a near cache that shares its values', { nearCache: { values: 'frozen' } }],
])('a built-in object that is read %s', (_, options) => {
  it('is exact or was refused with the default serializer', async () => {
    await storeEach(options, EXACT, expectExact)
    await storeEach(options, [...REFUSED, ...PLATFORM], expectRefused)
  })

  it('is what JSON.stringify makes of it with the serializer json, or was refused if that is {}', async () => {
    // `JSON.stringify` leaves functions out, and throws for a BigInt.
    const objects = [...EXACT, ...REFUSED, ...PLATFORM].filter(
      (value) => typeof value !== 'function' && !value.constructor.name.startsWith('Big'),
    )
    await storeEach({ ...options, serializer: 'json' }, objects, (value, outcome) => {
      const text = JSON.stringify(value)
      expect(outcome, inspect(value)).toEqual(text === '{}' ? 'refused' : { read: JSON.parse(text) })
    })
  })

  it('is what a custom serializer has decoded', async () => {
    const serializer = { encode: serialize, decode: deserialize }
    const values = [new Date(5), new Set([1]), /a/, Float64Array.of(1.5), bytes()]
    await storeEach({ ...options, serializer }, values, expectExact)
  })

  it('was refused by an Avro schema that has text in its place', async () => {
    const serializer = avro({ type: 'record', name: 'Box', fields: [{ name: 'member', type: 'string' }] })
    await storeEach({ ...options, serializer }, [...EXACT, ...REFUSED, ...PLATFORM], expectRefused)
  })
})
