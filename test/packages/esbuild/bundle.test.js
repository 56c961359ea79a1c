/** The settings are those of docs/reference/packaging.md. */

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { after, before, test } from 'node:test'
import { promisify } from 'node:util'
import { build } from 'esbuild'
import { CacheNode } from 'ringcache/node'

const REQUIRE =
  "import { createRequire as requireFrom } from 'node:module'; const require = requireFrom(import.meta.url);"

/** A folder outside the application, where no packages are found. */
const elsewhere = mkdtempSync(path.join(tmpdir(), 'ringcache-bundle-'))
const address = '127.0.0.1:21870'
let node

before(async () => {
  const config = { nodes: [{ id: 'node1', address }], log: { level: 'error' } }
  node = await CacheNode.start({ config, nodeId: 'node1' })
})
after(async () => {
  await node.close()
  rmSync(elsewhere, { recursive: true, force: true })
})

/** @returns what the bundled application prints */
async function outputOf(outfile, options) {
  await build({
    entryPoints: ['application.ts'],
    outfile,
    bundle: true,
    platform: 'node',
    logLevel: 'error',
    ...options,
  })
  const { stdout } = await promisify(execFile)(process.execPath, [outfile, address])
  return stdout
}

test('an ECMAScript module with ringcache as a package runs', async () => {
  assert.equal(await outputOf('out/external.mjs', { format: 'esm', external: ['ringcache'] }), 'Ada\n')
})

test('a CommonJS module with ringcache as a package runs', async () => {
  assert.equal(await outputOf('out/external.cjs', { format: 'cjs', external: ['ringcache'] }), 'Ada\n')
})

test('an ECMAScript module that contains ringcache runs without packages', async () => {
  const outfile = path.join(elsewhere, 'esm', 'application.mjs')
  const options = { format: 'esm', loader: { '.node': 'copy' }, banner: { js: REQUIRE } }
  assert.equal(await outputOf(outfile, options), 'Ada\n')
})

test('a CommonJS module that contains ringcache runs without packages', async () => {
  const outfile = path.join(elsewhere, 'cjs', 'application.cjs')
  assert.equal(await outputOf(outfile, { format: 'cjs', loader: { '.node': 'copy' } }), 'Ada\n')
})
