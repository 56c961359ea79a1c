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

// At exit, also list the modules in the `require` cache, because the hook does not see modules that are loaded with
// `require`.
const { cache } = createRequire(import.meta.url)
process.on('exit', () => appendFileSync(list, Object.keys(cache).join('\n')))
