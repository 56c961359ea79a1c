/** Appends the URL of each loaded module to the file named by MODULE_LIST. Load this script with `node --import`. */

import { appendFileSync } from 'node:fs'
import { createRequire, register } from 'node:module'

const list = process.env.MODULE_LIST
const hook = `import { appendFileSync } from 'node:fs'
export async function load(url, context, next) {
  appendFileSync(${JSON.stringify(list)}, url + '\\n')
  return next(url, context)
}`
register(`data:text/javascript,${encodeURIComponent(hook)}`)

// List the `require` cache at exit too, because modules that CommonJS code requires bypass the hook.
const { cache } = createRequire(import.meta.url)
process.on('exit', () => appendFileSync(list, Object.keys(cache).join('\n')))
