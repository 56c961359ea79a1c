/**
 * Follows the steps in the README of the Vendure example. Copies the cache strategy, extracts the sample configuration,
 * and compiles both against Vendure's types.
 */

import { execFileSync } from 'node:child_process'
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs'

const EXAMPLE = 'node_modules/ringcache/examples/vendure'
const OPTIONS = '--module nodenext --target es2019 --types node --strict --skipLibCheck'.split(' ')

copyFileSync(`${EXAMPLE}/ringcache-strategy.ts`, 'ringcache-strategy.ts')
const [, code] = /```ts\n(.*?)```/s.exec(readFileSync(`${EXAMPLE}/README.md`, 'utf8'))
writeFileSync('system-options.ts', code.replace("['127.0.0.1:7401']", "process.env.CACHE_NODES!.split(',')"))
execFileSync('node_modules/.bin/tsc', [...OPTIONS, '--outDir', 'built', 'system-options.ts'], {
  stdio: 'inherit',
})
