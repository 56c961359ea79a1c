/** `node --import ./test/support/runner/typescript.mjs` runs TypeScript files. */

import module from 'node:module'

// Node.js 26 deprecates `register`, and Node.js 20 lacks `registerHooks`.
if (Number.parseInt(process.versions.node, 10) >= 26)
  module.registerHooks(await import('./typescript-hooks.mjs'))
else module.register('./typescript-hooks.mjs', import.meta.url)
