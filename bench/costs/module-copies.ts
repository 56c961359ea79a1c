/**
 * A resolve hook that loads separate copies of a build's modules for the clients, the nodes and the simulator. V8 counts
 * the calls of each copy apart, although all three share code such as the wire format. The query of a module's URL
 * names its copy.
 */

import type { ResolveHookSync } from 'node:module'

/** The folders of the build whose modules belong to the nodes when the simulator imports them. */
const NODE_FOLDERS = /\/dist\/(node|control|snapshot)\//
/** All copies share this module, because earlier releases recognize an error only by the identity of its class. */
const ERRORS = /\/dist\/kernel\/errors\.js$/

export const resolveCopy: ResolveHookSync = (specifier, context, nextResolve) => {
  const resolved = nextResolve(specifier, context)
  const importer = context.parentURL?.match(/\?copy=(\w+)$/)?.[1]
  if (importer === undefined || !specifier.startsWith('.')) return resolved
  return { ...resolved, url: `${resolved.url}?copy=${copyOf(resolved.url, importer)}` }
}

function copyOf(url: string, importer: string): string {
  if (ERRORS.test(url)) return 'nodes'
  if (importer !== 'simulator') return importer
  if (url.includes('/dist/client/')) return 'client'
  return NODE_FOLDERS.test(url) ? 'nodes' : 'simulator'
}
