import path from 'node:path'
// The test copies this file and cache-handler.mjs from the guide.
import documented from './documented.config.mjs'

const { RELEASE } = process.env

/** The first two cover both ways to render, and both ways to deploy. `'use cache'` rules out the edge runtime. */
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
