/** Tests the client on Bun and Deno, against three nodes on Node.js that require TLS with a client certificate. */

import assert from 'node:assert/strict'
import { execFile, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { createSecureServer } from 'node:http2'
import path from 'node:path'
import { before, test } from 'node:test'
import { promisify } from 'node:util'

const COMMAND = path.resolve('node_modules/.bin/ringcache')
const ADDRESSES = ['127.0.0.1:21881', '127.0.0.1:21882', '127.0.0.1:21883']
/** The Deno permissions that docs/reference/packaging.md recommends. */
const DENO_FLAGS = ['--allow-net=127.0.0.1', '--allow-env', '--allow-read']
if (process.env.RINGCACHE_PACKAGE === 'ringcache') DENO_FLAGS.push('--allow-ffi')
const RUNTIMES = {
  bun: [programOf('@oven', 'bin/bun'), '--no-install'],
  deno: [programOf('@deno', 'deno'), 'run', '--cached-only', '--no-prompt', ...DENO_FLAGS],
}
const env = {
  ...process.env,
  DO_NOT_TRACK: '1',
  BUN_RUNTIME_TRANSPILER_CACHE_PATH: '0',
  DENO_NO_UPDATE_CHECK: '1',
  DENO_DIR: path.resolve('deno-cache'),
}

before(() => {
  const list = ADDRESSES.map(
    (address, i) => `  - { id: node${i + 1}, address: '${address}', dataDir: none }\n`,
  )
  mkdirSync('stranger')
  for (const cwd of ['.', 'stranger']) {
    writeFileSync(path.join(cwd, 'cluster.yaml'), `log: { level: error }\nnodes:\n${list.join('')}`)
    execFileSync(COMMAND, ['cert', 'init'], { cwd })
  }
  execFileSync(COMMAND, ['cert', 'issue', 'shop', '--role', 'web'])
  execFileSync(COMMAND, ['cert', 'issue', 'elsewhere', '--host', 'elsewhere.invalid'])
})

/**
 * Returns the path of a runtime's binary inside the platform-specific package that npm has installed. The install
 * scripts that would link the binary are not run.
 */
function programOf(scope, file) {
  const folder = path.resolve('node_modules', scope)
  return path.join(folder, readdirSync(folder)[0], file)
}

async function end(node) {
  if (node.exitCode !== null || node.signalCode !== null) return
  node.kill('SIGKILL')
  await once(node, 'exit')
}

for (const [runtime, [program, ...flags]] of Object.entries(RUNTIMES)) {
  test(`the client works on ${runtime}, and the program ends by itself`, async (t) => {
    const nodes = ADDRESSES.map((_, i) =>
      spawn(COMMAND, ['start', '-n', `node${i + 1}`], { stdio: ['ignore', 'ignore', 'inherit'] }),
    )
    t.after(() => Promise.all(nodes.map(end)))
    const [key, cert] = ['key', 'crt'].map((ending) => readFileSync(`certs/elsewhere.${ending}`))
    const misnamed = createSecureServer({ key, cert }).listen(0, '127.0.0.1')
    t.after(() => misnamed.close())
    await once(misnamed, 'listening')
    const args = [...flags, 'application.js', `127.0.0.1:${misnamed.address().port}`, ...ADDRESSES]
    const running = promisify(execFile)(program, args, { env })
    // Kill a node when the application asks for that on its standard output. Then close the application's standard
    // input, which tells the application to continue.
    running.child.stdout.once('data', () => end(nodes[1]).then(() => running.child.stdin.end()))
    const { stdout, stderr } = await running
    assert.equal(stderr, '')
    assert.equal(stdout, `kill a node\npassed on ${runtime}\n`)
  })
}
