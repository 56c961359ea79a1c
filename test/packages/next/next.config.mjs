import path from 'node:path'
// The test generates documented.config.mjs (imported above) and cache-handler.mjs from the code samples in the Next.js
// guide.
import documented from './documented.config.mjs'

const { RELEASE } = process.env

/**
 * The settings for the three builds of the application. Between them, the builds `one` and `two` cover rendering with
 * and without `cacheComponents`, and deployment with `next start` and as a standalone server. The build `edge` is
 * separate, because the edge runtime does not support `'use cache'`.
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
