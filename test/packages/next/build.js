/** Builds the releases of the Next.js application that the tests run. No cluster is running during these builds. */

import assert from 'node:assert/strict'
import { build, configure, startOrigin } from './processes.js'

const origin = await startOrigin()
configure()
for (const release of ['one', 'two', 'edge'])
  assert.doesNotMatch(await build(release, origin), /warning|ringcache[/_]/i)
