/** Applies an operator's settings to a region. Omitted settings keep their value. */

import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { isSupported, needsAdmission } from '../../topology/feature-levels/features.ts'
import {
  DURABILITIES,
  MAX_ENTRY_BYTES_MIN,
  POLICIES,
  READ_KINDS,
  WRITE_MODES,
  type WriteMode,
} from '../../topology/region-settings.ts'
import type { RegionRecord, Topology } from '../../topology/topology.ts'
import type { RegionSettingsMessage } from '../../wire/admin.ts'
import { TTL_MS_MAX } from '../../wire/operations.ts'

type Settings = Omit<RegionRecord, 'regionId'>

/** @throws CacheError INVALID_ARGUMENT when a setting or the name is out of range */
export function withSettings(region: Settings, given: RegionSettingsMessage | null): Settings {
  const { name, group } = region
  checkName('region', name)
  const settings = given ?? {}
  const { coherent = region.coherent === true } = settings
  return {
    ...(coherent ? { coherent } : {}),
    ...storeSettings(region, settings),
    ...largestEntry(region, settings),
    name,
    group,
    sizeBytes: count('sizeBytes', settings.sizeBytes, region.sizeBytes, Number.MAX_SAFE_INTEGER),
    maxEntries: count('maxEntries', settings.maxEntries, region.maxEntries, Number.MAX_SAFE_INTEGER),
    ttlMs: count('ttlMs', settings.ttlMs, region.ttlMs, TTL_MS_MAX),
    policy: choice('policy', settings.policy, region.policy, POLICIES),
    durability: choice('durability', settings.durability, region.durability, DURABILITIES),
    read: choice('read', settings.read, region.read, READ_KINDS),
    minInSync: count('minInSync', settings.minInSync, region.minInSync, 7),
  }
}

/** @throws CacheError UNSUPPORTED if some node could not read the region's policy or its largest entry */
export function requireAdmission(topology: Topology, region: Settings): void {
  if (!needsAdmission(region) || isSupported(topology, 'admission')) return
  const what = region.maxEntryBytes === undefined ? `the policy ${region.policy}` : 'maxEntryBytes'
  throw new CacheError(
    'UNSUPPORTED',
    `${what} can be used once every node runs a release that supports it: finish the upgrade`,
  )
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
  if (!/^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/.test(name))
    throw invalidArgument(`invalid ${kind} name "${name}": use 1 to 64 letters, digits, ., _ or -`)
}

/** @throws CacheError INVALID_ARGUMENT when it is no write mode */
export function writeModeOf(settings: RegionSettingsMessage | null): WriteMode | undefined {
  return settings?.write ? choice('write', settings.write, 'through', WRITE_MODES) : undefined
}

function storeSettings(
  { name, write, maxPendingBytes: known = 0 }: Settings,
  { maxPendingBytes, ttlMs }: RegionSettingsMessage,
): Partial<Settings> {
  if (write === undefined) {
    if (maxPendingBytes)
      throw invalidArgument(`maxPendingBytes needs a region with \`write\`, and ${name} has none`)
    return {}
  }
  if (ttlMs === 0)
    throw invalidArgument('the entries of a region with `write` must expire: give a time to live')
  if (maxPendingBytes === 0) throw invalidArgument('maxPendingBytes is 0, which would refuse every write')
  return { write, maxPendingBytes: count('maxPendingBytes', maxPendingBytes, known, Number.MAX_SAFE_INTEGER) }
}

function largestEntry(
  { maxEntryBytes: known = 0 }: Settings,
  given: RegionSettingsMessage,
): Partial<Settings> {
  const maxEntryBytes = count('maxEntryBytes', given.maxEntryBytes, known, Number.MAX_SAFE_INTEGER)
  if (maxEntryBytes === 0) return {}
  if (maxEntryBytes < MAX_ENTRY_BYTES_MIN)
    throw invalidArgument(
      `maxEntryBytes is ${maxEntryBytes}; use ${MAX_ENTRY_BYTES_MIN} or more, or 0 for no limit`,
    )
  return { maxEntryBytes }
}

function count(name: string, given: number | undefined, known: number, max: number): number {
  if (given === undefined) return known
  if (!Number.isSafeInteger(given) || given < 0 || given > max)
    throw invalidArgument(`${name} is ${given}; use an integer from 0 to ${max}`)
  return given
}

/** @throws CacheError INVALID_ARGUMENT */
export function choice<T extends string>(
  name: string,
  given: string | undefined,
  known: T,
  choices: readonly T[],
): T {
  if (given === undefined) return known
  const chosen = choices.find((one) => one === given)
  if (chosen === undefined) throw invalidArgument(`${name} is "${given}"; use ${choices.join(', ')}`)
  return chosen
}
