/**
 * `npm run test:full` runs the tests of `npm test` at full size, plus the tests that `npm test` skips
 * (test/support/runner/test-size.ts). Both commands take the same arguments.
 */

import { runScript } from './prepare.mjs'
import { prepareAndTest } from './test.mjs'

process.env.RINGCACHE_TESTS = 'full'
runScript(prepareAndTest)
