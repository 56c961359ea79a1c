/**
 * Resolves the regions of a test cluster. They may be given like the options of an embedded cache, or as the internal
 * settings that nodes use.
 */

import { type BootstrapRegion, DEFAULT_REGION } from '../control/node-options.ts'
import { mistakesIn, refuseMistakes, settingsFrom } from '../topology/region-checks.ts'
import { type NewRegion, newSettings } from '../topology/region-settings.ts'
import type { NewGroup } from '../topology/topology.ts'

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
  groups: readonly NewGroup[] = [],
): BootstrapRegion[] {
  const hasDefault = given.some(({ name = DEFAULT_REGION.name }) => name === DEFAULT_REGION.name)
  return (hasDefault ? given : [...given, {}]).map((region: TestRegion): BootstrapRegion => {
    const { name = DEFAULT_REGION.name, size, ttl, maxEntryBytes, maxPendingBytes, ...others } = region
    const converted = settingsFrom({ size, ttl, maxEntryBytes, maxPendingBytes }, name)
    const group = groups.find((one) => one.name === (region.group ?? 'default'))
    const factor = group?.replicationFactor ?? replicationFactor
    refuseMistakes(mistakesIn(converted, region.write, factor), name)
    return { ...newSettings({ write: region.write }, factor), name, ...converted, ...others }
  })
}
