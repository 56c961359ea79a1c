// The test copies this file and cache-handler.mjs from the guide.
import documented from './documented.config.mjs'

const { RELEASE } = process.env

export default {
  ...documented,
  distDir: `.next-${RELEASE}`,
  env: { RELEASE },
  // The two releases also cover both ways to render, and both ways to deploy.
  ...(RELEASE === 'one' ? { cacheComponents: true, partialPrefetching: true } : { output: 'standalone' }),
  experimental: { agentUpgrade: false, cpus: 1, ...(RELEASE === 'one' ? {} : { useCache: true }) },
}
