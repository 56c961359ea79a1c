/** Builds the guide's plugin with the changes that the guide gives for Nitro 3, and runs it without node_modules. */

import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { connect } from 'ringcache'

const checkout = process.env.RINGCACHE_CHECKOUT
const { codeAfter, PATIENT, startNode } = await import(`${checkout}/test/packages/documented-example.mjs`)

function writeApplication() {
  const guide = fs.readFileSync(`${checkout}/docs/guide/integrations.md`, 'utf8')
  const [, setting] = /`(cache: \{ driver: .*?\})`/.exec(guide)
  const plugin = codeAfter('Nuxt, Nitro and unstorage', 1)
    .replace(/^.*\n/, "import { definePlugin } from 'nitro'\nimport { useStorage } from 'nitro/storage'\n")
    .replace('defineNitroPlugin', 'definePlugin')
    .replace('{ nodes }', `{ nodes, ...${JSON.stringify(PATIENT)} }`)
  const files = {
    'nitro.config.js': `export default { serverDir: '.', routeRules: { '/page': { swr: 600 } }, ${setting} }`,
    'plugins/cache.ts': plugin,
    'routes/page.js': 'export default () => crypto.randomUUID()',
  }
  for (const [file, content] of Object.entries(files)) {
    fs.mkdirSync(path.dirname(file), { recursive: true })
    fs.writeFileSync(file, content)
  }
}

test('a cached route is stored in the cluster if a plugin mounts the driver', async (t) => {
  const node = await startNode()
  const cache = await connect({ nodes: [node.address], ...PATIENT })
  t.after(() => cache.close().then(node.close))
  const env = { ...process.env, DO_NOT_TRACK: '1', CACHE_NODES: node.address, HOST: '127.0.0.1', PORT: '0' }
  writeApplication()
  await promisify(execFile)('node_modules/.bin/nitro', ['build'], { env, timeout: 300_000 })
  const cwd = fs.mkdtempSync(path.join(os.tmpdir(), 'ringcache-nitro-'))
  fs.cpSync('.output', cwd, { recursive: true, verbatimSymlinks: true })
  const server = spawn(process.execPath, ['server/index.mjs'], {
    cwd,
    env,
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  t.after(() => {
    server.kill('SIGKILL')
    fs.rmSync(cwd, { recursive: true, force: true })
  })
  const [origin] = /http:\/\/[\w.:]+/.exec((await once(server.stdout, 'data'))[0])
  const readPage = async () => (await fetch(`${origin}/page`)).text()

  const first = await readPage()
  // Nitro responds before it has stored the entry.
  for (let left = 1000; (await cache.keys('shop:*')).length === 0; await sleep(20))
    assert.ok(left-- > 0, 'nothing is stored in the cluster')
  assert.equal(await readPage(), first)
  await cache.clear()
  assert.notEqual(await readPage(), first)
})
