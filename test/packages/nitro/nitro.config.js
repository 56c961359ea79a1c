// The test writes the configuration of the guide into documented.ts.
import documented from './documented.ts'

export default {
  ...documented,
  compatibilityDate: '2025-01-01',
  // Add a second mount, `data`, so that the build exercises the driver. The prerenderer accesses `data` but not
  // `cache`.
  storage: { ...documented.storage, data: { ...documented.storage.cache, base: 'data' } },
  prerender: { routes: ['/about'] },
}
