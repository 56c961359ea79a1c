/** Tests `generateKey` and `registerKeyPattern`. */

import * as fc from 'fast-check'
import { expect, expectTypeOf, it } from 'vitest'
import type { KeyPart } from '../../../src/index.ts'
import { shareCluster } from '../../support/clients/client-on-cluster.ts'

const open = shareCluster({ nodes: 1 })

it('generateKey builds the keys of the built-in patterns', async () => {
  const { cache } = await open()
  for (const name of ['user', 'inventory', 'order', 'session'] as const)
    expect(cache.generateKey(name, 7n)).toBe(`${name}:7`)
  for (const name of ['analytics', 'forecast', 'channel'] as const)
    expect(cache.generateKey(name, 7, '2026-01-31')).toBe(`${name}:7:2026-01-31`)
})

it('a registered key pattern is available in all regions of its client, but not in other clients', async () => {
  const { cache, connect } = await open()
  const cartKey = cache.registerKeyPattern('cart', (user, part) => `{cart:${user}}:${part}`)
  expectTypeOf(cartKey).parameters.toEqualTypeOf<[KeyPart, KeyPart]>()
  expect(cartKey(7, 'a:b')).toBe('{cart:7}:a%3Ab')
  expect(cache.region('sessions').generateKey('cart', 7, 'a:b')).toBe('{cart:7}:a%3Ab')
  const other = await connect()
  expect(() => other.generateKey('cart', 7, 'a')).toThrow('there is no key pattern "cart"; there are: user,')
})

it('a generated key encodes its arguments reversibly, and contains no wildcards or hash tags', async () => {
  const { cache } = await open()
  const keyOf = cache.registerKeyPattern('path', (...parts: string[]) => `path:${parts.join(':')}`)
  const part = fc.string({ unit: fc.constantFrom(...':*?[]\\{}%a3Aé', '%3A', '%25') })
  await fc.assert(
    fc.property(fc.array(part, { minLength: 1 }), (parts) => {
      const key = keyOf(...parts)
      // The arguments can be decoded from the key, so different arguments cannot produce the same key.
      expect(key.split(':').slice(1).map(decodeURIComponent)).toEqual(parts)
      expect(key).not.toMatch(/[*?[\]\\{}]/)
    }),
  )
})

it('generateKey escapes * and : in its arguments, so invalidating the generated key removes no unrelated keys', async () => {
  const { cache, run } = await open()
  await run(cache.mset(['1', '1:orders', '*'].map((id) => [cache.generateKey('user', id), id] as const)))
  await run(cache.invalidate('pattern', cache.generateKey('user', '*')))
  await run(cache.invalidate('cascade', cache.generateKey('user', 1)))
  expect(await run(cache.keys())).toEqual(['user:1%3Aorders'])
})

it('generateKey and registerKeyPattern reject invalid arguments and patterns', async () => {
  const { cache } = await open()
  // @ts-expect-error an argument is missing
  expect(() => cache.generateKey('forecast', 7)).toThrow('takes 2 arguments, not 1')
  for (const wrong of [undefined, null, Number.NaN, {}, new Date()])
    expect(() => cache.generateKey('user', wrong as never)).toThrow('argument 1 of the key pattern "user"')
  cache.registerKeyPattern('empty', (id) => id.slice(9))
  expect(() => cache.generateKey('empty')).toThrow('takes 1 argument, not 0')
  expect(() => cache.generateKey('empty', 1)).toThrow('must return a string')
  expect(() => cache.registerKeyPattern('user', (id) => id)).toThrow('built in')
  expect(() => cache.registerKeyPattern('cart', 'cart:{id}' as never)).toThrow('a name and a function')
})
