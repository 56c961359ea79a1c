/**
 * A helper for the package tests in this folder. It compiles and runs an example from docs/guide/integrations.md, as a
 * user's application would.
 *
 * The example is the first code block after a heading. The code is rewritten to use long timeouts and to connect to a
 * node that this helper starts, instead of 127.0.0.1:7401. A line `await call // result` becomes an assertion of that
 * result.
 */

import { spawnSync } from 'node:child_process'
import fs from 'node:fs'
import { createRequire } from 'node:module'
import net from 'node:net'
import path from 'node:path'
import { pathToFileURL } from 'node:url'

const DOCUMENTED_ADDRESS = '127.0.0.1:7401'
const PAGE = new URL('../../docs/guide/integrations.md', import.meta.url)
const COMPILER_OPTIONS = [
  ...['--module', 'nodenext', '--target', 'es2022', '--types', 'node', '--strict', '--skipLibCheck'],
  ...['--experimentalDecorators', '--emitDecoratorMetadata'],
]

/** Client options with long timeouts, for tests that are not about timeouts. */
export const PATIENT = { connectTimeout: '60s', timeout: '30s' }

const SILENT = { debug() {}, info() {}, warn() {}, error() {} }

/** Resolves packages from the folder of the running package test, and not from the ringcache checkout. */
const require = createRequire(path.join(process.cwd(), 'package.json'))

/**
 * Starts a node and runs an example against that node.
 * @param {string} heading the text of the heading above the example
 * @param {{ exports?: string[], packages?: Record<string, string> }} [options] `exports` lists the variables of the
 * example to return. `packages` maps the name of an imported package to its replacement.
 * @returns {Promise<{ example: Record<string, any>, address: string, close: () => Promise<void> }>} the exported
 * variables, the node's address, and a function that stops the node
 */
export async function runExample(heading, { exports = [], packages = {} } = {}) {
  const node = await startNode()
  try {
    const options = `nodes: ['${node.address}'], ...(${JSON.stringify(PATIENT)} as const)`
    let code = codeAfter(heading).replaceAll(`nodes: ['${DOCUMENTED_ADDRESS}']`, options)
    if (code.includes(DOCUMENTED_ADDRESS))
      throw new Error(`the example of ${heading} names its node in another way`)
    for (const [name, replacement] of Object.entries(packages)) {
      code = code.replaceAll(`from '${name}'`, `from '${replacement}'`)
    }
    code = code.replace(/^await (.+?) \/\/ (.+)$/gm, 'assert.deepEqual(await $1, $2)')
    const name = `example-${[heading, ...Object.values(packages)].join('-').replace(/\W+/g, '-')}`
    const file = path.resolve(`${name}.ts`)
    fs.writeFileSync(
      file,
      `import assert from 'node:assert/strict'\n${code}\nexport { ${exports.join(', ')} }\n`,
    )
    compile(file)
    const example = await import(pathToFileURL(path.resolve(`${name}.js`)).href)
    return { example, ...node }
  } catch (error) {
    await node.close()
    throw error
  }
}

/**
 * Starts a cluster of one node, by default on a free port. `settings` are added to its configuration.
 * @returns {Promise<{ address: string, close: () => Promise<void> }>}
 */
export async function startNode(given, settings = {}) {
  const { CacheNode } = require('ringcache/node')
  const address = given ?? `127.0.0.1:${await freePort()}`
  const config = { nodes: [{ id: 'a', address, dataDir: 'none' }], memory: { limit: '256mb' }, ...settings }
  const node = await CacheNode.start({ config, nodeId: 'a', log: SILENT })
  await node.whenServing(120_000)
  return { address, close: () => node.close() }
}

/** Returns the code of the example at position `index` after the heading, which by default is the first example. */
export function codeAfter(heading, index = 0) {
  const page = fs.readFileSync(PAGE, 'utf8')
  const start = page.indexOf(`\n## ${heading}\n`)
  const code = [...page.slice(start).matchAll(/\n```ts\n(.*?)\n```\n/gs)][index]?.[1]
  if (start < 0 || code === undefined)
    throw new Error(`docs/guide/integrations.md has no example of ${heading}`)
  return code
}

function compile(file) {
  const tsc = path.join(require.resolve('typescript/package.json'), '../bin/tsc')
  const { status, stdout } = spawnSync(process.execPath, [tsc, ...COMPILER_OPTIONS, file], {
    encoding: 'utf8',
  })
  if (status !== 0) throw new Error(`the example has errors:\n${stdout}`)
}

export async function freePort() {
  const server = net.createServer().listen(0, '127.0.0.1')
  await new Promise((resolve) => server.once('listening', resolve))
  const { port } = server.address()
  await new Promise((resolve) => server.close(resolve))
  return port
}
