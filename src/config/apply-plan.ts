/**
 * Plans the admin calls that apply a configuration's access rules and regions to a running cluster.
 *
 * If an earlier version of the file is given, only the edits since that version are planned, so that changes made with
 * commands are preserved. No region or group is dropped. Grants come before revocations, so a caller never loses access
 * that both versions allow. A plan contains only the steps that the cluster still needs, so a run that failed midway
 * can be repeated.
 */

import { CacheError } from '../kernel/errors.ts'
import { FIXED_SETTINGS, REGION_SETTINGS, settingOf } from '../topology/region-settings.ts'
import type { NewGroup } from '../topology/topology.ts'
import type { AccessRuleMessage, RegionMessage, RegionSettingsMessage } from '../wire/services/admin.ts'
import type { ClusterConfig, RegionConfig } from './cluster-config.ts'
import { grantsBeyond } from './grants.ts'
import { DEFAULT_GROUP } from './groups.ts'

export type Applied = Pick<ClusterConfig, 'access' | 'regions' | 'groups'>

export interface LiveSettings {
  readonly rules: readonly AccessRuleMessage[]
  /** The versions of the file's rules that the cluster has recorded as applied. Each counts like the earlier file's. */
  readonly recorded?: readonly (readonly AccessRuleMessage[])[]
  readonly regions: readonly RegionMessage[]
  readonly groups: readonly { readonly name: string; readonly factor: number }[]
}

export type Step =
  | { readonly kind: 'allow' | 'deny'; readonly rule: AccessRuleMessage }
  | { readonly kind: 'create group'; readonly group: NewGroup }
  | {
      readonly kind: 'create region' | 'alter region'
      readonly name: string
      readonly group: string
      readonly settings: RegionSettingsMessage
    }

const FIXED = ['group', ...FIXED_SETTINGS]

/**
 * @throws CacheError CONFIGURATION if the file changes an immutable setting of a region, or requires more in-sync
 * replicas than the region's group has
 */
export function planOf(wanted: Applied, used: LiveSettings, earlier?: Applied): Step[] {
  const regions = wanted.regions.flatMap((region) => regionSteps(region, used, earlier))
  const groups = wanted.groups
    .filter(({ name }) => used.groups.every((group) => group.name !== name))
    .map((group): Step => ({ kind: 'create group', group }))
  return [...accessSteps(wanted, used, earlier), ...groups, ...regions]
}

function accessSteps(
  { access }: Applied,
  { rules, recorded = [] }: LiveSettings,
  earlier: Applied | undefined,
): Step[] {
  // Keep the cluster's rules if the file has no rules, because removing them all would let every caller do everything.
  if (access.length === 0) return []
  const versions =
    earlier === undefined && recorded.length > 0 ? recorded : [...recorded, earlier?.access ?? rules]
  const granted = grantsBeyond(united(versions.map((before) => grantsBeyond(access, before))), rules)
  const removed = united(versions.map((before) => grantsBeyond(before, access)))
  const revoked = grantsBeyond(removed, grantsBeyond(removed, rules))
  return [
    ...granted.map((rule): Step => ({ kind: 'allow', rule })),
    ...revoked.map((rule): Step => ({ kind: 'deny', rule })),
  ]
}

function united(lists: readonly (readonly AccessRuleMessage[])[]): AccessRuleMessage[] {
  const all: AccessRuleMessage[] = []
  for (const list of lists) all.push(...grantsBeyond(list, all))
  return all
}

function regionSteps(
  region: RegionConfig,
  { regions, groups }: LiveSettings,
  earlier: Applied | undefined,
): Step[] {
  const { name, group = DEFAULT_GROUP, sites: _, hasDefaultMinInSync, minInSync, ...settings } = region
  const used = regions.find((one) => one.name === name)
  const before = earlier?.regions.find((one) => one.name === name)
  // A `minInSync` that neither version of the file sets is left to the cluster. An existing region keeps its value, and
  // a new one gets the default for the factor that its group has there.
  const leavesMinInSync =
    hasDefaultMinInSync && (used === undefined || (before ?? region).hasDefaultMinInSync)
  const isEdited = ([key, value]: [string, unknown]): boolean => {
    if (key === 'minInSync' && leavesMinInSync) return false
    if (key === 'minInSync' && hasDefaultMinInSync !== before?.hasDefaultMinInSync) return true
    return before === undefined || settingsOf(before)[key] !== value
  }
  const edits = Object.entries(settingsOf(region)).filter(isEdited)
  const changes = edits.filter(([key, value]) => used === undefined || settingsOf(used)[key] !== value)
  if (changes.length === 0) return []
  const factor = groups.find((one) => one.name === group)?.factor ?? minInSync
  if (minInSync > factor && changes.some(([key]) => key === 'minInSync'))
    throw new CacheError(
      'CONFIGURATION',
      `the region ${name} needs ${minInSync} replicas in sync, but its group has the factor ${factor}, so nothing was changed: first raise that with \`ringcache group alter ${group} --factor\``,
    )
  if (used === undefined)
    return [
      {
        kind: 'create region',
        name,
        group,
        settings: leavesMinInSync ? settings : { ...settings, minInSync },
      },
    ]
  const fixed = changes.find(([key]) => FIXED.includes(key))
  if (fixed !== undefined)
    throw new CacheError(
      'CONFIGURATION',
      `\`${fixed[0]}\` of the region ${name} is fixed at its creation, so nothing was changed: undo that edit, and add a region with another name`,
    )
  return [{ kind: 'alter region', name, group, settings: Object.fromEntries(changes) }]
}

function settingsOf(region: RegionConfig | RegionMessage): Record<string, unknown> {
  const settings = REGION_SETTINGS.map((name) => [name, settingOf(region, name)])
  return { group: region.group ?? DEFAULT_GROUP, ...Object.fromEntries(settings) }
}
