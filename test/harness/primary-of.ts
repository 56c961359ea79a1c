import { placementOf } from '../../src/admin/key-placement.ts'
import type { CacheClient } from '../../src/client/cache-client.ts'

/** Returns the id of the node that a client takes for the primary of a key in the region `default`. */
export function primaryOf(cache: object, key: string): string | undefined {
  const { topology } = (cache as CacheClient).core.router
  return placementOf(topology, 'default', key).copies.find(({ role }) => role === 'primary')?.nodeId
}
