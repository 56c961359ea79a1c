/** Runs BentoCache's own driver test suite with Japa, the test runner for which the suite is written. */

import { assert } from '@japa/assert'
import { configure, run } from '@japa/runner'

configure({ files: ['driver.js'], plugins: [assert()], timeout: 120_000 })
await run()
