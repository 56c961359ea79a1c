/** Applies an operator's settings to a region. Omitted settings keep their value. */

import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { isName, NAME_ALLOWED } from '../../kernel/ids.ts'
import * as is from '../../kernel/shapes.ts'
import { type Mistake, mistakesIn, refuseMistakes } from '../../topology/region-checks.ts'
import {
  FIXED_SETTINGS,
  type GivenSettings,
  newSettings,
  REGION_SETTINGS,
  SETTINGS,
  settingOf,
  withSettings,
} from '../../topology/region-settings.ts'
import type { GroupRecord, RegionRecord, Topology } from '../../topology/topology.ts'
import { groupOf } from '../../topology/topology.ts'

/** @throws CacheError INVALID_ARGUMENT for a wrong name or setting */
export function buildNewRegion(
  name: string,
  { name: group, replicationFactor }: GroupRecord,
  requestedSettings: GivenSettings,
): Omit<RegionRecord, 'regionId'> {
  checkName('region', name)
  checkSettings(name, requestedSettings, requestedSettings.write, replicationFactor)
  return { name, group, ...newSettings(fitted(requestedSettings, replicationFactor), replicationFactor) }
}

/**
 * Returns the region with the given settings, or undefined if nothing changes.
 * @throws CacheError UNKNOWN_REGION, INVALID_ARGUMENT for a wrong setting
 */
export function buildAlteredRegion(
  topology: Topology,
  name: string,
  requestedSettings: GivenSettings,
): RegionRecord | undefined {
  const currentRegion = findRegion(topology, name)
  const { replicationFactor } = groupOf(topology, currentRegion)
  const settings = withSettings(currentRegion, fitted(requestedSettings, replicationFactor))
  const changedNames = REGION_SETTINGS.filter(
    (one) => settingOf(settings, one) !== settingOf(currentRegion, one),
  )
  const immutableName = changedNames.find((one) => FIXED_SETTINGS.includes(one))
  if (immutableName !== undefined)
    throw invalidArgument(
      `\`${SETTINGS[immutableName].option}\` is fixed when a region is created: create another region, and drop ${name}`,
    )
  checkSettings(name, requestedSettings, currentRegion.write, replicationFactor)
  if (changedNames.length === 0) return undefined
  return {
    regionId: currentRegion.regionId,
    name,
    group: currentRegion.group,
    ...settings,
  }
}

/** @throws CacheError UNKNOWN_REGION if there is no such region. The message lists the existing regions. */
export function findRegion(topology: Topology, name: string): RegionRecord {
  const region = topology.regions.find((one) => one.name === name)
  if (region !== undefined) return region
  const regionNames = topology.regions.map((one) => one.name).join(', ')
  throw new CacheError('UNKNOWN_REGION', `there is no region ${name}; there are ${regionNames}`)
}

/** @throws CacheError INVALID_ARGUMENT */
export function checkName(kind: 'region' | 'group', name: string): void {
  if (!isName(name)) throw invalidArgument(`invalid ${kind} name "${name}": use ${NAME_ALLOWED}`)
}

/** Lowers the `minInSync` of a backup or an export from a larger cluster, with which every write would be refused. */
function fitted(settings: GivenSettings, factor: number): GivenSettings {
  return Number(settings.minInSync) > factor ? { ...settings, minInSync: factor } : settings
}

function checkSettings(
  name: string,
  requestedSettings: GivenSettings,
  writeMode: unknown,
  factor: number,
): void {
  const mistakes = mistakesIn(requestedSettings, writeMode, factor)
  refuseMistakes(
    mistakes.filter((one) => !mayBeStored(one, Boolean(writeMode))),
    name,
  )
}

/**
 * Returns whether a backup or an export may contain this invalid value. A node accepts such a value, because a restore
 * and an import create their regions through these calls. `ringcache/admin` and cluster.yaml refuse it in new input.
 */
function mayBeStored({ setting, found: value }: Mistake, hasStore: boolean): boolean {
  if (setting === 'write') return value === ''
  if (!is.count(value)) return false
  if (setting === 'minInSync') return value <= 7
  if (setting === 'maxPendingBytes') return hasStore ? value !== 0 : value === 0
  if (setting === 'maxEntryBytes') return value >= 4096
  return setting === 'sizeBytes' || setting === 'maxEntries'
}
