/**
 * Runs each `// needs: npm install …` of the guide as it is written, with today's packages, and then its example. A line
 * `await call // result` becomes an assertion. Other people's releases can fail these tests, so they run only by name.
 */

import assert from 'node:assert/strict'
import { exec } from 'node:child_process'
import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { after, test } from 'node:test'
import { promisify } from 'node:util'
import ts from 'typescript'

const { RINGCACHE_CHECKOUT, RINGCACHE_TARBALL, RINGCACHE_CLIENT_TARBALL } = process.env
const { startNode } = await import(`${RINGCACHE_CHECKOUT}/test/packages/documented-example.mjs`)
const env = {
  ...process.env,
  PORT: '0',
  SESSION_SECRET: 's'.repeat(32),
  npm_config_audit: 'false',
  npm_config_ignore_scripts: 'true',
  npm_config_update_notifier: 'false',
}
const guide = path.join(RINGCACHE_CHECKOUT, 'docs', 'guide')
const node = await startNode()
after(() => node.close())

function newApplication(t) {
  const cwd = fs.mkdtempSync(path.join(os.tmpdir(), 'ringcache-guide-'))
  t.after(() => fs.rmSync(cwd, { recursive: true, force: true }))
  fs.writeFileSync(path.join(cwd, 'package.json'), '{}')
  return { cwd, run: (command) => promisify(exec)(command, { cwd, env }) }
}

function programOf(example) {
  const source = `
    import assert from 'node:assert/strict'
    globalThis.cache = await (await import('ringcache')).connect({ embedded: { regions: [{ name: 'default' }, { name: 'users' }] } })
    ${example.replaceAll('127.0.0.1:7401', node.address).replace(/^await (.+?) \/\/ (?:=> )?(.+)$/gm, 'assert.deepEqual(structuredClone(await $1), $2)')}
    process.exit(0)`
  return ts.transpile(source, { module: 'esnext', target: 'es2022', experimentalDecorators: true })
}

const examples = fs
  .readdirSync(guide)
  .filter((name) => name.endsWith('.md'))
  .flatMap((name) => [...fs.readFileSync(path.join(guide, name), 'utf8').matchAll(/^```ts\n(.*?)^```/gms)])
const installing = examples
  .map(([, code]) => [/\/\/ needs: (.*)/.exec(code)?.[1], code])
  .filter(([command]) => command)
assert.ok(installing.length > 0)

for (const [command, example] of installing)
  test(command, async (t) => {
    const { cwd, run } = newApplication(t)
    await run(`npm install ${RINGCACHE_TARBALL} && ${command}`)
    fs.writeFileSync(path.join(cwd, 'example.mjs'), programOf(example))
    await run('node example.mjs')
  })

for (const present of [
  '@sentry/node@10',
  '@opentelemetry/api@1.9 @opentelemetry/sdk-trace-node@2',
  'keyv@4 jose@5 pg@7 react@17',
])
  test(`both packages install beside ${present}`, async (t) => {
    const { cwd, run } = newApplication(t)
    await run(`npm install --package-lock-only ${present}`)
    await run(`npm install --package-lock-only ${RINGCACHE_TARBALL} ${RINGCACHE_CLIENT_TARBALL}`)
    assert.match(
      fs.readFileSync(path.join(cwd, 'package-lock.json'), 'utf8'),
      /node_modules\/ringcache-client/,
    )
  })
