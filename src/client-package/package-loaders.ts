/**
 * Replaces client/package-loaders.ts in the package ringcache-client. The build bundles the packages that `require`
 * names here, and evaluates each of them when it is first required.
 */

// biome-ignore-start lint/style/noCommonJs: only `require` loads a module synchronously on demand
export const loadMsgpackr = (): typeof import('msgpackr') => require('msgpackr')
export const loadLruCache = (): typeof import('lru-cache') => require('lru-cache')
// biome-ignore-end lint/style/noCommonJs: see above

/**
 * Loads lz4-napi if the application has installed it. Bundlers cannot follow `getBuiltinModule`, and so an application's
 * bundle never contains native code.
 */
export const loadLz4 = (): typeof import('lz4-napi') =>
  process.getBuiltinModule('node:module').createRequire(import.meta.url)('lz4-napi')
