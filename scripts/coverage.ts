/**
 * `npm run coverage` runs `npm test` with the same arguments, and writes the line coverage of src to
 * coverage/index.html. The report counts the code that runs in the test processes, but not the built package, which has
 * no source maps.
 */

import { spawnSync } from 'node:child_process'
import path from 'node:path'
import { root } from './manifest.ts'
import { prepare, runScript } from './prepare.ts'

/** The coverage tool. `npx` fetches it on first use, because no other script needs it. */
const C8 = 'c8@12.0.0'
const OPTIONS = ['--include=src', '--merge-async', '--reporter=html', '--reporter=text-summary']

await runScript(() => {
  prepare()
  const tests = [process.execPath, path.join('scripts', 'test.ts'), ...process.argv.slice(2)]
  const { status } = spawnSync('npx', ['--yes', C8, ...OPTIONS, ...tests], {
    cwd: root,
    stdio: 'inherit',
    shell: process.platform === 'win32',
  })
  console.log('The report is in coverage/index.html.')
  process.exitCode = status ?? 1
})
