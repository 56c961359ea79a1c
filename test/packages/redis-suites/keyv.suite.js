import KeyvRedis from '@keyv/redis'
import suite, { keyvIteratorTests } from '@keyv/test-suite'
import Keyv from 'keyv'
import * as vitest from 'vitest'

for (const tests of [suite, keyvIteratorTests])
  tests(vitest, Keyv, () => new KeyvRedis(process.env.REDIS_URL))
