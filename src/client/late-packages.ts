/**
 * The packages that only some values and options need. Each is loaded when it is first used, because together they
 * would add a quarter to the startup time of a client. They are loaded synchronously, so that calls keep their order.
 */

import { CacheError } from '../kernel/errors.ts'
import { compressSync, uncompressSync } from './codecs/lz4-block.ts'
import { loadLruCache, loadLz4, loadMsgpackr } from './package-loaders.ts'

interface Lz4 {
  compressSync(raw: Buffer): Buffer
  uncompressSync(block: Buffer): Buffer
}

const DATE_AT_IMPORT = Date

export const lz4: () => Lz4 = lazyLoader('lz4-napi', loadFastestLz4)
export const msgpackr: typeof loadMsgpackr = lazyLoader('msgpackr', () => withOriginalDate(loadMsgpackr))
export const lruCache: typeof loadLruCache = lazyLoader('lru-cache', loadLruCache)

function lazyLoader<T>(name: string, load: () => T): () => T {
  let loadedPackage: T | undefined
  return () => {
    try {
      loadedPackage ??= load()
      return loadedPackage
    } catch (cause) {
      // The code must not be SERIALIZATION, because callers would take that for a damaged value and replace it.
      const message = `the package ${name} could not be loaded: install ringcache with its dependencies`
      throw new CacheError('CONFIGURATION', message, { cause })
    }
  }
}

function loadFastestLz4(): Lz4 {
  try {
    return loadLz4()
  } catch {
    // The package or its binary for this platform is not installed, or the runtime may not load native code.
    return { compressSync, uncompressSync }
  }
}

/**
 * msgpackr keeps the class `Date` that it finds when it loads. If a test had faked the class at that moment, real dates
 * would be written as empty objects from then on.
 */
function withOriginalDate<T>(load: () => T): T {
  const currentDateClass = Date
  if (currentDateClass === DATE_AT_IMPORT) return load()
  // biome-ignore-start lint/style/noRestrictedGlobals: it replaces the class, and reads no time
  globalThis.Date = DATE_AT_IMPORT
  try {
    return load()
  } finally {
    globalThis.Date = currentDateClass
  }
  // biome-ignore-end lint/style/noRestrictedGlobals: see above
}
