// The test writes the configuration of the guide into documented.ts.
import documented from './documented.ts'

export default {
  ...documented,
  compatibilityDate: '2025-01-01',
  // Unlike `cache`, the prerenderer really uses this mount.
  storage: { ...documented.storage, data: { ...documented.storage.cache, base: 'data' } },
  prerender: { routes: ['/about'] },
}
