import keyvTestSuite, { keyvIteratorTests } from '@keyv/test-suite'
import Keyv5 from 'keyv'
import Keyv6 from 'keyv6'
import { connect } from 'ringcache'
import { KeyvRingcache } from 'ringcache/keyv'
import * as vitest from 'vitest'

const { afterAll, describe, it } = vitest

/**
 * A variant of vitest that replaces one test for Keyv 6. The suite is written for Keyv 5, where `delete` returns a
 * single result for several keys, whereas Keyv 6 returns one result per key.
 */
const forKeyv6 = {
  ...vitest,
  it: (name, run) =>
    name === '.deleteMany([keys]) with nonexistent keys resolves to false'
      ? it('.deleteMany([keys]) resolves to whether each key existed', async ({ expect }) => {
          const keyv = new Keyv6({ store: new KeyvRingcache(cache) })
          await keyv.set('foo', 'bar')
          expect(await keyv.delete(['foo', 'foo1'])).toEqual([true, false])
        })
      : it(name, run),
}

const cache = await connect({ embedded: true, timeout: '30s' })
afterAll(() => cache.close())

for (const [name, Keyv, test] of [
  ['Keyv 5', Keyv5, vitest],
  ['Keyv 6', Keyv6, forKeyv6],
]) {
  describe(name, () => {
    const store = () => new KeyvRingcache(cache)
    keyvTestSuite(test, Keyv, store)
    keyvIteratorTests(test, Keyv, store)
  })
}
