/** Applies an operator's settings to a region. Omitted settings keep their value. */

import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { isName, NAME_ALLOWED } from '../../kernel/ids.ts'
import { levelOf, levelOfSetting } from '../../topology/feature-levels/features.ts'
import { isOddLimit, type Mistake, mistakesIn, mistakeText } from '../../topology/region-checks.ts'
import {
  FIXED_SETTINGS,
  type GivenSettings,
  newSettings,
  REGION_SETTINGS,
  type RegionSettings,
  SETTINGS,
  settingOf,
  withSettings,
} from '../../topology/region-settings.ts'
import type { GroupRecord, RegionRecord, Topology } from '../../topology/topology.ts'
import { groupOf } from '../../topology/topology.ts'

/** @throws CacheError INVALID_ARGUMENT for a wrong name or setting, UNSUPPORTED for one that some node does not know */
export function createdRegion(
  topology: Topology,
  name: string,
  { name: group, replicationFactor }: GroupRecord,
  given: GivenSettings,
): Omit<RegionRecord, 'regionId'> {
  checkName('region', name)
  refuseMistakes(name, given, given.write, replicationFactor)
  return { name, group, ...requireSupported(topology, newSettings(given, replicationFactor)) }
}

/**
 * Returns the region with the given settings, or undefined if nothing changes.
 * @throws CacheError UNKNOWN_REGION, INVALID_ARGUMENT for a wrong setting, UNSUPPORTED if some node does not know it
 */
export function alteredRegion(
  topology: Topology,
  name: string,
  given: GivenSettings,
): RegionRecord | undefined {
  const known = findRegion(topology, name)
  const settings = withSettings(known, given)
  const changed = REGION_SETTINGS.filter((one) => settingOf(settings, one) !== settingOf(known, one))
  const fixed = changed.find((one) => FIXED_SETTINGS.includes(one))
  if (fixed !== undefined)
    throw invalidArgument(
      `\`${SETTINGS[fixed].option}\` is fixed when a region is created: create another region, and drop ${name}`,
    )
  refuseMistakes(name, given, known.write, groupOf(topology, known).replicationFactor)
  if (changed.length === 0) return undefined
  return { regionId: known.regionId, name, group: known.group, ...requireSupported(topology, settings) }
}

/** @throws CacheError UNKNOWN_REGION that names the regions */
export function findRegion(topology: Topology, name: string): RegionRecord {
  const region = topology.regions.find((one) => one.name === name)
  if (region !== undefined) return region
  const known = topology.regions.map((one) => one.name).join(', ')
  throw new CacheError('UNKNOWN_REGION', `there is no region ${name}; there are ${known}`)
}

/** @throws CacheError INVALID_ARGUMENT */
export function checkName(kind: 'region' | 'group', name: string): void {
  if (!isName(name)) throw invalidArgument(`invalid ${kind} name "${name}": use ${NAME_ALLOWED}`)
}

function refuseMistakes(name: string, given: GivenSettings, write: unknown, factor: number): void {
  const mistake = mistakesIn(given, write, factor).find((one) => !wasAccepted(one, Boolean(write)))
  if (mistake !== undefined) throw invalidArgument(mistakeText(mistake, name))
}

/**
 * Whether earlier releases accepted this wrong value. It is then still accepted, because their scripts, backups and
 * exports may contain it. `ringcache/admin` warns about it.
 */
function wasAccepted(mistake: Mistake, hasStore: boolean): boolean {
  const { setting, found } = mistake
  const isCount = Number.isSafeInteger(found) && Number(found) >= 0
  if (setting === 'minInSync') return isCount && Number(found) <= 7
  if (setting === 'maxPendingBytes') return hasStore ? isCount && found !== 0 : found === 0
  return setting === 'write' ? found === '' : isOddLimit(mistake)
}

function requireSupported(topology: Topology, settings: RegionSettings): RegionSettings {
  const unsupported = REGION_SETTINGS.find((name) => levelOfSetting(settings, name) > levelOf(topology))
  if (unsupported === undefined) return settings
  throw new CacheError(
    'UNSUPPORTED',
    `\`${SETTINGS[unsupported].option}: ${settings[unsupported]}\` can be used once every node runs a release that supports it: finish the upgrade`,
  )
}
