import path from 'node:path'
// The test copies the imported documented.config.mjs, and also cache-handler.mjs, from the guide.
import documented from './documented.config.mjs'

const { RELEASE } = process.env

/**
 * The releases `one` and `two` cover both rendering modes and both ways to deploy. The edge runtime needs its own
 * release, because it does not support `'use cache'`.
 */
const { experimental, ...ofRelease } = {
  one: { pageExtensions: ['js'], cacheComponents: true, partialPrefetching: true },
  two: { pageExtensions: ['js'], output: 'standalone', experimental: { useCache: true } },
  edge: { pageExtensions: ['jsx'], output: 'standalone', adapterPath: path.resolve('adapter.mjs') },
}[RELEASE]

export default {
  ...documented,
  ...ofRelease,
  distDir: `.next-${RELEASE}`,
  env: { RELEASE },
  experimental: { agentUpgrade: false, cpus: 1, ...experimental },
}
