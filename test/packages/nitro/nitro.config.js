// The test generates documented.ts from the sample configuration in the guide.
import documented from './documented.ts'

export default {
  ...documented,
  compatibilityDate: '2025-01-01',
  // Mount the ringcache driver a second time, as `data`, so that the build exercises the driver. Nitro's prerenderer
  // accesses the mount `data`, but not the mount `cache`.
  storage: { ...documented.storage, data: { ...documented.storage.cache, base: 'data' } },
  prerender: { routes: ['/about'] },
}
