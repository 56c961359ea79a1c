/**
 * Resolves the regions of a test cluster. They may be given like the options of an embedded cache, or as the internal
 * settings that nodes use.
 */

import { type BootstrapRegion, DEFAULT_REGION } from '../control/node-options.ts'
import { mistakesIn, refuseMistakes, settingsFrom } from '../topology/region-checks.ts'
import { type NewRegion, storeDefaults } from '../topology/region-settings.ts'

/**
 * The options of a region, in the same form as `embedded.regions` in the options of `connect`. The name defaults to
 * `default`. `sizeBytes` and `ttlMs` override `size` and `ttl`.
 */
export interface TestRegion
  extends NewRegion,
    Partial<Pick<BootstrapRegion, 'name' | 'sites' | 'sizeBytes' | 'ttlMs'>> {}

/** Returns all regions, including `default`. @throws CacheError INVALID_ARGUMENT for an invalid size or duration. */
export function resolveTestRegions(
  given: readonly TestRegion[],
  replicationFactor: number,
): BootstrapRegion[] {
  const regions = given.map((region): BootstrapRegion => {
    const { name = DEFAULT_REGION.name, size, ttl, maxEntryBytes, maxPendingBytes, ...others } = region
    const converted = settingsFrom({ size, ttl, maxEntryBytes, maxPendingBytes }, name)
    refuseMistakes(mistakesIn(converted, region.write, replicationFactor), name)
    const defaults = region.write && storeDefaults(region.write, replicationFactor)
    return { ...DEFAULT_REGION, ...defaults, name, ...converted, ...others }
  })
  return regions.some(({ name }) => name === DEFAULT_REGION.name) ? regions : [...regions, DEFAULT_REGION]
}
