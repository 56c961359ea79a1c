/** Runs BentoCache's own tests of a driver with Japa, the runner that they are written for. */

import { assert } from '@japa/assert'
import { configure, run } from '@japa/runner'

configure({ files: ['driver.js'], plugins: [assert()], timeout: 120_000 })
await run()
