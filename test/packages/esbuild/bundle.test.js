/** Tests bundling with esbuild, using the settings from docs/reference/packaging.md. */

import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { after, before, test } from 'node:test'
import { promisify } from 'node:util'
import { build } from 'esbuild'
import { CacheNode } from 'ringcache/node'

const REQUIRE =
  "import { createRequire as requireFrom } from 'node:module'; const require = requireFrom(import.meta.url);"

/** A folder outside the application, from which no installed packages can be resolved. */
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

/**
 * Bundles the application and runs the bundle.
 * @returns the standard output of the bundled application
 */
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

test('an ECMAScript bundle works with ringcache as an external package', async () => {
  assert.equal(await outputOf('out/external.mjs', { format: 'esm', external: ['ringcache'] }), 'Ada\n')
})

test('a CommonJS bundle works with ringcache as an external package', async () => {
  assert.equal(await outputOf('out/external.cjs', { format: 'cjs', external: ['ringcache'] }), 'Ada\n')
})

test('an ECMAScript bundle that includes ringcache runs without installed packages', async () => {
  const outfile = path.join(elsewhere, 'esm', 'application.mjs')
  const options = { format: 'esm', loader: { '.node': 'copy' }, banner: { js: REQUIRE } }
  assert.equal(await outputOf(outfile, options), 'Ada\n')
})

test('a CommonJS bundle that includes ringcache runs without installed packages', async () => {
  const outfile = path.join(elsewhere, 'cjs', 'application.cjs')
  assert.equal(await outputOf(outfile, { format: 'cjs', loader: { '.node': 'copy' } }), 'Ada\n')
})

// The CommonJS case needs `--no-experimental-require-module`. Without this flag, `require` would load ringcache's
// ECMAScript build instead of its CommonJS build.
for (const [format, outfile, ...flags] of [
  ['esm', 'out/node.mjs'],
  ['cjs', 'out/node.cjs', '--no-experimental-require-module'],
]) {
  test(`a node built as ${format} lists the backups in an S3 bucket without printing a warning`, async (t) => {
    const signatures = []
    const s3 = createServer(({ headers }, response) => {
      signatures.push(headers.authorization)
      response.end('<ListBucketResult></ListBucketResult>')
    })
    await once(s3.listen(0, '127.0.0.1'), 'listening')
    t.after(() => s3.close())
    const endpoint = `http://127.0.0.1:${s3.address().port}`
    const env = {
      HOME: elsewhere,
      AWS_ACCESS_KEY_ID: 'key',
      AWS_SECRET_ACCESS_KEY: 'secret',
      AWS_ENDPOINT_URL: endpoint,
      AWS_EC2_METADATA_DISABLED: 'true',
    }
    await build({ entryPoints: ['backup-node.ts'], outfile, format, platform: 'node', logLevel: 'error' })
    const child = spawn(process.execPath, [...flags, outfile, '127.0.0.1:21871', endpoint], { env })
    const closed = once(child, 'close')
    let errors = ''
    child.stderr.on('data', (text) => {
      errors += text
    })
    try {
      await Promise.race([once(child.stdout, 'data'), closed])
      assert.equal(errors, '')
      await promisify(execFile)('node_modules/.bin/ringcache', ['backup', 'list', '-a', '127.0.0.1:21871'])
    } finally {
      child.stdin.end()
      await closed
    }
    assert.match(signatures[0], /^AWS4-HMAC-SHA256 Credential=key\//)
    assert.equal(errors, '')
  })
}
