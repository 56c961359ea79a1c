/** Installs and bundles ringcache-client alone, and runs each result against three nodes that require TLS. */

import assert from 'node:assert/strict'
import { execFile, execFileSync, spawn } from 'node:child_process'
import fs from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { after, before, test } from 'node:test'
import { promisify } from 'node:util'
import { build } from 'esbuild'
import webpack from 'webpack'

const INSTALLED_BYTES_MAX = 4e6
const MINIFIED_BYTES_MAX = 0.7e6
const ADDRESSES = ['127.0.0.1:21891', '127.0.0.1:21892', '127.0.0.1:21893']
const OPTIONS = JSON.stringify({
  nodes: ADDRESSES,
  tls: {
    ca: path.resolve('certs/ca.crt'),
    cert: path.resolve('certs/shop.crt'),
    key: path.resolve('certs/shop.key'),
  },
  connectTimeout: '120s',
  timeout: '30s',
})
const ENDINGS = { cjs: 'cjs', esm: 'mjs' }

const program = (name) => path.resolve('node_modules/.bin', name)
/** A folder from which no installed package can be resolved. */
const elsewhere = fs.mkdtempSync(path.join(tmpdir(), 'ringcache-client-'))
const emptyFolder = () => fs.mkdtempSync(path.join(elsewhere, 'application-'))
const env = {
  ...process.env,
  npm_config_update_notifier: 'false',
  YARN_ENABLE_TELEMETRY: '0',
  YARN_ENABLE_NETWORK: '0',
  YARN_ENABLE_IMMUTABLE_INSTALLS: 'false',
  YARN_GLOBAL_FOLDER: path.join(elsewhere, 'yarn'),
}
const run = (cwd, command, ...args) => promisify(execFile)(command, args, { cwd, env })
let nodes = []

before(() => {
  const list = ADDRESSES.map((address, i) => `  - { id: node${i}, address: '${address}', dataDir: none }\n`)
  fs.writeFileSync('cluster.yaml', `log: { level: error }\nnodes:\n${list.join('')}`)
  execFileSync(program('ringcache'), ['cert', 'init'])
  execFileSync(program('ringcache'), ['cert', 'issue', 'shop', '--role', 'web'])
  nodes = ADDRESSES.map((_, i) =>
    spawn(program('ringcache'), ['start', '-n', `node${i}`], { stdio: 'ignore' }),
  )
})
after(() => {
  for (const node of nodes) node.kill('SIGKILL')
  fs.rmSync(elsewhere, { recursive: true, force: true })
})

async function assertPasses(folder, ...command) {
  assert.deepEqual(await run(folder, ...command, OPTIONS), { stdout: 'passed\n', stderr: '' })
}

function newApplication() {
  const folder = emptyFolder()
  const dependencies = { 'ringcache-client': `file:${process.env.RINGCACHE_CLIENT_TARBALL}` }
  fs.writeFileSync(path.join(folder, 'package.json'), JSON.stringify({ name: 'application', dependencies }))
  fs.copyFileSync('application.mjs', path.join(folder, 'application.mjs'))
  return folder
}

test('npm installs one small package without native code or install scripts', async () => {
  const folder = newApplication()
  await run(folder, 'npm', 'install', '--offline', '--no-audit', '--no-fund')
  const { packages } = JSON.parse(fs.readFileSync(path.join(folder, 'node_modules/.package-lock.json')))
  assert.deepEqual(Object.keys(packages), ['node_modules/ringcache-client'])
  assert.equal(packages['node_modules/ringcache-client'].hasInstallScript, undefined)
  const names = fs.readdirSync(path.join(folder, 'node_modules'), { recursive: true })
  assert.deepEqual(
    names.filter((name) => /\.(node|wasm)$/.test(name)),
    [],
  )
  const bytes = names.reduce(
    (sum, name) => sum + fs.statSync(path.join(folder, 'node_modules', name)).size,
    0,
  )
  console.log(`> ${(bytes / 1e6).toFixed(1)} MB installed`)
  assert.ok(bytes <= INSTALLED_BYTES_MAX, `${bytes} bytes`)
  await assertPasses(folder, process.execPath, 'application.mjs')

  // Jest loads the CommonJS build, as Node.js does with this flag.
  const source = {
    entryPoints: ['application.mjs'],
    format: 'cjs',
    outfile: path.join(folder, 'required.cjs'),
  }
  await build(source)
  await assertPasses(folder, process.execPath, '--no-experimental-require-module', 'required.cjs')
})

test('pnpm installs the package', async () => {
  const folder = newApplication()
  await run(folder, program('pnpm'), 'install', '--offline', '--store-dir', path.join(elsewhere, 'pnpm'))
  await assertPasses(folder, process.execPath, 'application.mjs')
})

test("Yarn installs the package with Plug'n'Play", async () => {
  const folder = newApplication()
  fs.writeFileSync(path.join(folder, 'yarn.lock'), '')
  await run(folder, program('yarn'), 'install')
  const { stdout } = await run(folder, program('yarn'), 'node', 'application.mjs', OPTIONS)
  assert.equal(stdout, 'passed\n')
})

test('esbuild bundles the integrations whose optional libraries are not installed', async () => {
  const entryPoints = ['cassandra', 'kafka', 'next', 'otel', 'postgres'].map(
    (name) => `ringcache-client/${name}`,
  )
  const { warnings } = await build({ entryPoints, bundle: true, platform: 'node', outdir: emptyFolder() })
  assert.deepEqual(warnings, [])
})

// lz4-napi is installed in this folder, so these tests also show that bundlers leave native code alone.
for (const [format, ending] of Object.entries(ENDINGS)) {
  const filename = `bundle.${ending}`

  test(`esbuild needs no settings for the format ${format}`, async () => {
    await build({ entryPoints: ['application.mjs'], format: 'cjs', outfile: 'required.cjs' })
    for (const entry of ['application.mjs', 'required.cjs']) {
      // The application's own `require` of a built-in module does not work in an ECMAScript bundle.
      if (format === 'esm' && entry === 'required.cjs') continue
      const outfile = path.join(emptyFolder(), filename)
      const settings = { bundle: true, platform: 'node', minify: true }
      const { warnings } = await build({ entryPoints: [entry], format, outfile, ...settings })
      assert.deepEqual(warnings, [])
      const bytes = fs.statSync(outfile).size
      console.log(`> ${(bytes / 1e6).toFixed(2)} MB as a minified ${format} bundle of ${entry}`)
      assert.ok(bytes <= MINIFIED_BYTES_MAX, `${bytes} bytes`)
      await assertPasses(path.dirname(outfile), process.execPath, filename)
    }
  })

  test(`webpack needs no settings for the format ${format}`, async () => {
    const isModule = format === 'esm'
    const output = { path: emptyFolder(), filename, module: isModule }
    const stats = await promisify(webpack)({
      mode: 'production',
      // Minifying would take most of the test's time, and the tests of esbuild cover minified code.
      optimization: { minimize: false },
      target: 'node26',
      entry: './application.mjs',
      experiments: { outputModule: isModule },
      output,
    })
    assert.equal(stats.toString('errors-warnings').replace(/^webpack.*compiled successfully$/, ''), '')
    await assertPasses(output.path, process.execPath, filename)
  })
}
