/**
 * Module hooks that load TypeScript files by stripping their types. Each result is cached on disk under the hash of its
 * source, so a file is compiled once for all processes. Unlike tsx, these hooks add nothing to the code.
 */

import { createHash } from 'node:crypto'
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'

const CACHE = fileURLToPath(new URL('../../../.ringcache/modules', import.meta.url))
const OPTIONS = {
  loader: 'ts',
  format: 'esm',
  target: 'node26',
  sourcemap: 'inline',
  sourcesContent: false,
  tsconfigRaw: { compilerOptions: { verbatimModuleSyntax: true } },
}
const require = createRequire(import.meta.url)
const COMPILER = JSON.stringify([require('esbuild/package.json').version, OPTIONS])

export function load(url, context, nextLoad) {
  if (!url.startsWith('file:') || !new URL(url).pathname.endsWith('.ts')) return nextLoad(url, context)
  return { format: 'module', source: compiled(fileURLToPath(url)), shortCircuit: true }
}

function compiled(file) {
  const source = readFileSync(file, 'utf8')
  const kept = join(CACHE, createHash('sha256').update(`${COMPILER}\0${file}\0${source}`).digest('hex'))
  if (existsSync(kept)) return readFileSync(kept, 'utf8')
  const { code } = require('esbuild').transformSync(source, { ...OPTIONS, sourcefile: file })
  // Writes to a temporary file and renames it, so that another process never reads a partial file.
  mkdirSync(CACHE, { recursive: true })
  writeFileSync(`${kept}.${process.pid}`, code)
  renameSync(`${kept}.${process.pid}`, kept)
  return code
}

/**
 * The folder of an installed ringcache-client, with which the tests run as if an application had both packages. Imports
 * of `ringcache` then resolve to that package wherever it has the entry point. In src, the integrations get their own
 * copy of every module.
 */
const { RINGCACHE_CLIENT_PACKAGE: clientPackage } = process.env
const clientExports =
  clientPackage && JSON.parse(readFileSync(join(clientPackage, 'package.json'), 'utf8')).exports
const SOURCE = new URL('../../../src/', import.meta.url).href

export function resolve(specifier, context, nextResolve) {
  if (!clientExports || context.conditions.includes('require')) return nextResolve(specifier, context)
  const file = clientExports[specifier.replace(/^ringcache(?=\/|$)/, '.')]?.default
  if (file !== undefined && specifier.startsWith('ringcache'))
    return { url: pathToFileURL(join(clientPackage, file)).href, shortCircuit: true }
  // The package takes the libraries of its integrations from this checkout.
  if (!specifier.startsWith('.') && context.parentURL?.startsWith(pathToFileURL(clientPackage).href))
    return nextResolve(specifier, { ...context, parentURL: import.meta.url })
  const resolved = nextResolve(specifier, context)
  // The result is a promise if the hooks were installed with `register`.
  return resolved instanceof Promise
    ? resolved.then((one) => withCopy(one, context))
    : withCopy(resolved, context)
}

function withCopy(resolved, context) {
  const inSource = resolved.url.startsWith(SOURCE) && resolved.url.slice(SOURCE.length)
  const isCopy =
    inSource && (/^(integrations|sites|warming)\//.test(inSource) || context.parentURL?.endsWith('?copy'))
  return isCopy ? { ...resolved, url: `${resolved.url}?copy` } : resolved
}
