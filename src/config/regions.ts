/**
 * The schema of the `regions` section of cluster.yaml, which is derived from the table of region settings (`SETTINGS`).
 */

import { settingsFrom } from '../topology/region-checks.ts'
import {
  type EvictionPolicyName,
  formatSetting,
  type NewRegion,
  REGION_SETTINGS,
  type RegionSettings,
  SETTINGS,
  type SettingName,
} from '../topology/region-settings.ts'
import { choice, duration, flag, type Kind, name, orNone, size, wholeNumber } from './kinds.ts'
import { inherited, named, optional, type Schema, section } from './option.ts'
import { type SitesSection, sitesSchema } from './sites.ts'

/** One region's parsed section. Sizes and durations are numbers, and options that the file omits are undefined. */
export interface RegionSection extends Omit<NewRegion, 'policy'> {
  readonly policy: { readonly type?: EvictionPolicyName; readonly maxItems?: number }
  readonly sites?: SitesSection
}

const policy = section(
  {
    type: schemaOf('policy'),
    maxItems: inherited(kindOf('maxEntries'), {
      description: 'An alias of `maxEntries`. Set only one of them.',
      otherwise: 'none',
    }),
  },
  { short: 'type' },
)

export const regionsSchema = named(
  section({
    group: inherited(name, {
      description:
        'The placement group, which decides the nodes and the number of replicas. It is fixed when the region is created.',
      otherwise: 'default',
    }),
    ...Object.fromEntries(REGION_SETTINGS.map((setting) => [SETTINGS[setting].option, schemaOf(setting)])),
    policy,
    sites: optional(sitesSchema),
  }),
) as Schema<Record<string, RegionSection>>

/** The settings that the file gives a region. */
export function givenIn({ policy, ...options }: RegionSection, region: string): Partial<RegionSettings> {
  return settingsFrom(
    { ...options, policy: policy.type, maxEntries: options.maxEntries ?? policy.maxItems },
    region,
  )
}

function schemaOf(setting: SettingName): Schema<unknown> {
  const { summary, details, isFixed, otherwise = 'none' } = SETTINGS[setting]
  const sentences = [
    `${summary.charAt(0).toUpperCase()}${summary.slice(1)}.`,
    details,
    isFixed && 'The setting is fixed when the region is created.',
  ]
  return inherited(kindOf(setting), { description: sentences.filter(Boolean).join(' '), otherwise })
}

function kindOf(setting: SettingName): Kind<unknown> {
  const { values } = SETTINGS[setting]
  if (values.kind === 'flag') return flag
  if (values.kind === 'choice') return choice(...values.choices)
  const { kind, min, max, isLimit } = values
  const amount =
    kind === 'count'
      ? wholeNumber(min, max)
      : { size, duration }[kind](formatSetting(setting, min), formatSetting(setting, max))
  return isLimit ? orNone(amount, kind === 'duration' ? 'never' : undefined) : amount
}
