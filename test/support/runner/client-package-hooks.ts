/**
 * Runs the tests as if an application had both packages. RINGCACHE_CLIENT_PACKAGE names the folder of an installed
 * ringcache-client. Imports of `ringcache` resolve to that package wherever it has the entry point. In src, the
 * integrations get their own copy of every module.
 */

import { readFileSync } from 'node:fs'
import { registerHooks } from 'node:module'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'

const { RINGCACHE_CLIENT_PACKAGE: clientPackage = '' } = process.env
const clientExports = JSON.parse(readFileSync(join(clientPackage, 'package.json'), 'utf8')).exports
const SOURCE = new URL('../../../src/', import.meta.url).href

registerHooks({
  resolve(specifier, context, nextResolve) {
    if (context.conditions.includes('require')) return nextResolve(specifier, context)
    const file = clientExports[specifier.replace(/^ringcache(?=\/|$)/, '.')]?.default
    if (file !== undefined && specifier.startsWith('ringcache'))
      return { url: pathToFileURL(join(clientPackage, file)).href, shortCircuit: true }
    // The package takes the libraries of its integrations from this checkout.
    if (!specifier.startsWith('.') && context.parentURL?.startsWith(pathToFileURL(clientPackage).href))
      return nextResolve(specifier, { ...context, parentURL: import.meta.url })
    const resolved = nextResolve(specifier, context)
    const inSource = resolved.url.startsWith(SOURCE) && resolved.url.slice(SOURCE.length)
    const isCopy =
      inSource && (/^(integrations|sites|warming)\//.test(inSource) || context.parentURL?.endsWith('?copy'))
    return isCopy ? { ...resolved, url: `${resolved.url}?copy` } : resolved
  },
})
