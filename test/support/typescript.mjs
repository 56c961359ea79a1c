/** `node --import ./test/support/typescript.mjs` runs TypeScript files. */

import { register } from 'node:module'

register('./typescript-hooks.mjs', import.meta.url)
