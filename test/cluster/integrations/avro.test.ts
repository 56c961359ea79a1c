/** Tests `ringcache/avro` with the real avsc library. */

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { ValueMismatch } from '../../../src/client/codecs/value-format.ts'
import { type AvroSchema, avro } from '../../../src/integrations/avro.ts'
import { shareCluster } from '../../support/clients/client-on-cluster.ts'

const open = shareCluster({ nodes: 1 })
const user = (...fields: object[]) => ({ type: 'record', name: 'User', fields })
const NAME = { name: 'name', type: 'string' }
const OLD = user(NAME, { name: 'age', type: 'int' })
const NEW = user(
  NAME,
  { name: 'age', type: 'int' },
  { name: 'email', type: ['null', 'string'], default: null },
)

it('the Avro serializer writes the single-object encoding, with the fingerprint of the canonical schema', () => {
  const bytes = Buffer.from(avro({ type: 'int', doc: 'ignored' }).encode(1))
  expect(bytes.toString('hex')).toBe('c3018f5c393f1ad5757202')
})

it('the Avro serializer reads values written with an older or a newer schema, as in a rolling deploy', async () => {
  const { cache, run, connect } = await open({ nearCache: true })
  const present = cache.region('default', { serializer: avro(NEW, { alsoReads: [OLD] }) })
  const old = await connect({ serializer: avro(OLD, { alsoReads: [NEW] }) })
  await run(old.set('a', { name: 'Ada', age: 36 }))
  await run(present.set('g', { name: 'Grace', age: 85, email: 'g@example.com' }))
  for (let i = 0; i < 2; i++)
    expect(await run(present.get('a'))).toStrictEqual({ name: 'Ada', age: 36, email: null })
  expect(present.peek('a')).toBeDefined()
  expect(await run(old.get('g'))).toStrictEqual({ name: 'Grace', age: 85 })
})

it.for([
  ['unknown', avro(user(NAME)), 'add it to alsoReads'],
  ['unresolvable', avro(user(NAME, { name: 'id', type: 'int' }), { alsoReads: [OLD] }), 'User.id'],
] as const)(
  'a value written with an %s Avro schema is read as a miss, and counted as a mismatch',
  async ([, serializer, reason]) => {
    const { cache, run } = await open({ serializer })
    const reasons: string[] = []
    cache.on('mismatch', ({ error }) => reasons.push(error.message))
    await run(cache.region('default', { serializer: avro(OLD) }).set('a', { name: 'Ada', age: 36 }))
    expect(await run(cache.get('a'))).toBeUndefined()
    expect((await run(cache.stats())).mismatches).toBe(1)
    expect(reasons).toEqual([expect.stringContaining(reason)])
    expect(await run(cache.getOrSet('a', () => ({ name: 'Loaded', id: 1 })))).toMatchObject({
      name: 'Loaded',
    })
    expect(await run(cache.get('a'))).toMatchObject({ name: 'Loaded' })
  },
)

const color = (symbols: string[], more = {}) => ({ type: 'enum', name: 'Color', symbols, ...more })
const list = (items: unknown) => ({ type: 'array', items })
const chain = (type: unknown) => user({ name: 'n', type }, { name: 'next', type: ['null', 'User'] })

it.for<[string, AvroSchema, AvroSchema, unknown, unknown]>([
  ['union branch', ['null', 'string', 'long'], ['null', 'long'], 2n ** 62n, 'text'],
  ['null', ['null', 'string'], 'string', 'text', null],
  ['enum symbol', color(['RED', 'BLUE', 'GREEN']), color(['GREEN', 'RED']), 'GREEN', 'BLUE'],
  ['item', list('string'), list('int'), [], ['text']],
  ['member', { type: 'map', values: ['int', 'string'] }, { type: 'map', values: 'int' }, { a: 1 }, { a: '' }],
  ['record', ['null', user(NAME)], ['null', OLD], null, { name: 'Ada' }],
  ['branch of the same kind', ['int', 'float', 'null'], ['int', 'float'], { float: 0.5 }, null],
  [
    'part of a recursive record',
    chain(['int', 'null']),
    chain('int'),
    { n: 1, next: { n: 2, next: null } },
    { n: 1, next: { n: null, next: null } },
  ],
])(
  'Avro decoding fails only for values that use something the reader schema lacks (%s)',
  ([, writer, reader, hit, miss]) => {
    const { encode } = avro(writer)
    const { decode } = avro(reader, { alsoReads: [writer] })
    expect(decode(encode(hit))).toStrictEqual(hit)
    expect(() => decode(encode(miss))).toThrow(ValueMismatch)
  },
)

it('the Avro serializer resolves partly compatible schemas with aliases, defaults and type promotions', () => {
  const id = { name: 'id', type: { type: 'fixed', name: 'Id', size: 1 } }
  const writer = user(
    NAME,
    id,
    { name: 'age', type: ['null', 'long'] },
    { name: 'photo', type: 'bytes' },
    { name: 'color', type: color(['RED', 'BLUE']) },
    { name: 'dropped', type: 'int' },
  )
  const reader = user(
    { name: 'title', aliases: ['name'], type: 'bytes' },
    id,
    { name: 'age', type: 'double' },
    { name: 'photo', type: ['null', 'string'] },
    { name: 'color', type: color(['RED'], { default: 'RED' }) },
    { name: 'visits', type: list('long'), default: [5] },
  )
  const [one, photo] = [Buffer.of(1), Buffer.from('é')]
  const bytes = avro(writer).encode({
    name: 'Ada',
    id: one,
    age: 2n ** 60n,
    photo,
    color: 'BLUE',
    dropped: 1,
  })
  expect(avro({ ...reader, namespace: 'shop' }, { alsoReads: [writer] }).decode(bytes)).toStrictEqual({
    title: Buffer.from('Ada'),
    id: one,
    age: 2 ** 60,
    photo: 'é',
    color: 'RED',
    visits: [5],
  })
})

it('the Avro serializer rejects a value that violates the schema, and names the invalid field', async () => {
  const { cache, failure } = await open()
  const users = cache.region('default', { serializer: avro({ type: 'array', items: OLD }) })
  expect(await failure(users.set('a', [{ name: 'Ada', age: '36' }]))).toMatchObject({
    code: 'SERIALIZATION',
    message: expect.stringContaining('value[0].age: expected "int"'),
  })
  expect(() => avro({ type: 'map', values: 'int' }).encode(new Map([['a', 1]]))).toThrow('not a Map')
})

it('the Avro serializer preserves every long exactly, even in a union, and accepts a Uint8Array for bytes', async () => {
  const { encode, decode } = avro(user({ name: 'n', type: ['null', 'long'] }, { name: 'b', type: 'bytes' }))
  const long = fc.oneof(fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n), fc.maxSafeInteger(), fc.constant(null))
  await fc.assert(
    fc.property(long, fc.uint8Array(), (n, b) => {
      const exact = n !== null && Number.isSafeInteger(Number(n)) ? Number(n) : n
      expect(decode(encode({ n, b }))).toStrictEqual({ n: exact, b: Buffer.from(b) })
    }),
    { examples: [[-(2 ** 52) - 3, new Uint8Array(1)]] },
  )
  for (const n of [2n ** 63n, 2 ** 53, 0.5])
    expect(() => encode({ n, b: Buffer.alloc(0) })).toThrow('value.n')
})

it('the Avro serializer promotes an int to a long, and fills in the default of a missing long field', () => {
  const wider = user(
    NAME,
    { name: 'age', type: 'long' },
    { name: 'visits', type: { type: 'long', logicalType: 'timestamp-millis' }, default: 5 },
  )
  const bytes = avro(OLD).encode({ name: 'Ada', age: 36 })
  expect(avro(wider, { alsoReads: [OLD] }).decode(bytes)).toEqual({ name: 'Ada', age: 36, visits: 5 })
})

it('the Avro serializer preserves a long exactly when the schema gives it a logicalType', () => {
  const { encode, decode } = avro({ type: 'array', items: { type: 'long', logicalType: 'timestamp-micros' } })
  expect(decode(encode([-(2 ** 52) - 3, 2n ** 62n]))).toEqual([-(2 ** 52) - 3, 2n ** 62n])
})

it('avro() rejects invalid schemas and unknown options', () => {
  expect(() => avro({ type: 'rekord' })).toThrow('the schema is no valid Avro schema')
  expect(() => avro(OLD, { alsoReads: ['integer'] })).toThrow('alsoReads[0] is no valid Avro schema')
  expect(() => avro(OLD, { previous: [] } as never)).toThrow('there are: alsoReads')
})
