/**
 * `npm run test:full`: the tests of `npm test` in their full size, and those that it leaves out (test/support/test-size.ts). Takes
 * the same arguments.
 */

import { runScript } from './prepare.mjs'
import { prepareAndTest } from './test.mjs'

process.env.RINGCACHE_TESTS = 'full'
runScript(prepareAndTest)
