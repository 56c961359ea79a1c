/**
 * Tests the steps from an empty folder to reading a value from a cluster, with only the ringcache package installed.
 */

import assert from 'node:assert/strict'
import { execSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { createInterface } from 'node:readline'
import { test } from 'node:test'

const PATIENT = "connect({ connectTimeout: '60s', timeout: '30s',"

/**
 * Runs the README's counter program against the cluster, and kills a node once the program has printed its first line.
 * Returns the first three lines of output.
 */
async function countThroughKill(cwd) {
  const readme = readFileSync(path.join(cwd, 'node_modules/ringcache/README.md'), 'utf8')
  const [, program] = /```js\n([\s\S]+?)```/.exec(readme)
  const here = program.replaceAll(':740', ':2242').replace('connect({', PATIENT)
  writeFileSync(path.join(cwd, 'count.mjs'), here)
  const counting = spawn(process.execPath, ['count.mjs'], { cwd, stdio: ['ignore', 'pipe', 'inherit'] })
  const lines = []
  for await (const line of createInterface(counting.stdout)) {
    if (lines.push(line) === 1) execSync(/^kill -9 .*$/m.exec(readme)[0], { cwd })
    if (lines.length === 3) break
  }
  counting.kill()
  return lines
}

test('`init` and `up` start a cluster that keeps its data when it is stopped with Ctrl-C and started again', async (t) => {
  const cwd = mkdtempSync(path.join(tmpdir(), 'ringcache-empty-folder-'))
  const run = (command) => execSync(command, { cwd, encoding: 'utf8' })
  run(`npm install --offline "${process.env.RINGCACHE_TARBALL}"`)
  t.after(() => {
    run('npx ringcache down')
    rmSync(cwd, { recursive: true, force: true })
  })
  // Avoid the default ports, because a developer's own cluster may be using them.
  run('npx ringcache init --port 22421')

  // Start the command in its own process group, so that SIGINT can be sent to the whole group, as Ctrl-C does.
  const up = spawn('npx', ['ringcache', 'up'], { cwd, detached: true, stdio: ['ignore', 'pipe', 'inherit'] })
  const closed = once(up, 'close')
  let said = ''
  await new Promise((resolve) => {
    up.on('close', resolve).stdout.on('data', (text) => {
      said += text
      if (said.includes('stop: Ctrl-C')) resolve()
    })
  })
  assert.match(said, /^Dashboard: http:\/\/127\.0\.0\.1:22521\/$/m)
  writeFileSync(
    path.join(cwd, 'try.mjs'),
    /^ {2}import .*close\(\)$/ms.exec(said)[0].replace('connect({', PATIENT),
  )
  assert.equal(run('node try.mjs'), "{ name: 'Ada' }\n")
  process.kill(-up.pid, 'SIGINT')
  await closed
  assert.match(said, /\nstopped\n$/)

  run('npx ringcache up --detach')
  run('npx ringcache health --timeout 30s')
  assert.match(run('npx ringcache key get user:1 --timeout 30s'), /Ada/)
  assert.deepEqual(
    await countThroughKill(cwd),
    [1, 2, 3].map((round) => `round ${round}: 100 of 100 counters are right`),
  )
  run('npx ringcache up --detach')
  assert.equal(run('npx ringcache down'), '3 nodes stopped\n')
})
