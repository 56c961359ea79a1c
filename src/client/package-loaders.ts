/**
 * The `require` calls of late-packages.ts. Bundlers do not follow `createRequire`, so the build turns this module into
 * dist/lib/package-loaders.cjs, where `require` is the ordinary one. It must import nothing from src, because that code
 * would be duplicated in the file.
 */

import { createRequire } from 'node:module'

const require = createRequire(import.meta.url)

export const loadLz4 = (): typeof import('lz4-napi') => require('lz4-napi')
export const loadMsgpackr = (): typeof import('msgpackr') => require('msgpackr')
export const loadLruCache = (): typeof import('lru-cache') => require('lru-cache')
