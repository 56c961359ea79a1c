/** `node --import ./test/support/runner/typescript.mjs` runs TypeScript files. */

import { register } from 'node:module'

register('./typescript-hooks.mjs', import.meta.url)
