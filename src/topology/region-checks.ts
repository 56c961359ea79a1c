/** Validates the settings of a region. cluster.yaml, the admin client and embedded nodes share these rules. */

import { invalidArgument } from '../kernel/errors.ts'
import { durationIn, integerIn } from '../kernel/option-checks.ts'
import { isTemporalDuration, parseBytes } from '../kernel/units.ts'
import {
  formatSetting,
  type GivenSettings,
  type NewRegion,
  REGION_SETTINGS,
  type RegionSettings,
  SETTINGS,
  type SettingName,
} from './region-settings.ts'

export interface Mistake {
  readonly setting: SettingName
  readonly found: unknown
  /** The rest of the error message, which is appended to a beginning such as "size is 9". */
  readonly message: string
}

/**
 * Further ways to specify an unlimited duration, besides 0 and 'none'. Infinity is accepted because `ttl()` returns it
 * for an entry without expiry.
 */
const NEVER: readonly unknown[] = ['never', Number.POSITIVE_INFINITY]

/**
 * Converts user-facing options to settings by renaming them and parsing sizes, durations and counts into integers.
 * `mistakesIn` does the remaining validation.
 * @throws CacheError INVALID_ARGUMENT for a value that cannot be parsed
 */
export function settingsFrom(
  options: { readonly [Option in keyof NewRegion]?: unknown },
  region: string,
): Partial<RegionSettings> {
  const given = REGION_SETTINGS.flatMap((name) => {
    const { option } = SETTINGS[name]
    const value = options[option] ?? undefined
    return value === undefined ? [] : [[name, converted(name, value, `${option} of region ${region}`)]]
  })
  return Object.fromEntries(given)
}

/**
 * Validates the given settings, and returns the errors found. The region's other settings are not checked, so that an
 * existing invalid setting does not block unrelated changes.
 * @param write the write mode of the region
 * @param factor the replication factor of the region's placement group
 */
export function mistakesIn(given: GivenSettings, write: unknown, factor: number): Mistake[] {
  return REGION_SETTINGS.flatMap((setting) => {
    const found = given[setting] ?? undefined
    if (found === undefined) return []
    const message = rangeMistake(setting, found) ?? conflictOf(setting, found, Boolean(write), factor)
    return message === undefined ? [] : [{ setting, found, message }]
  })
}

/** Throws INVALID_ARGUMENT for the first of `mistakes`, if there is one. */
export function refuseMistakes([mistake]: readonly Mistake[], region: string): void {
  if (mistake === undefined) return
  const { setting, found, message } = mistake
  const shown = typeof found === 'string' ? JSON.stringify(found) : String(found)
  throw invalidArgument(`${SETTINGS[setting].option} of region ${region} is ${shown}${message}`)
}

function converted(name: SettingName, value: unknown, what: string): unknown {
  const { values } = SETTINGS[name]
  if (values.kind === 'choice' || values.kind === 'flag') return value
  const isNone = value === 0 || value === 'none' || (values.kind === 'duration' && NEVER.includes(value))
  if (isNone && values.isLimit) return 0
  const amount = typeof value === 'number' ? value : String(value)
  if (values.kind === 'size') return parseBytes(amount, what)
  if (values.kind === 'count') return integerIn(amount as number, what, 0)
  const duration = isTemporalDuration(value) ? value : amount
  return Math.round(
    durationIn(duration, what, formatSetting(name, values.min), formatSetting(name, values.max)),
  )
}

function rangeMistake(name: SettingName, value: unknown): string | undefined {
  const { values } = SETTINGS[name]
  if (values.kind === 'flag') return typeof value === 'boolean' ? undefined : '; use true or false'
  if (values.kind === 'choice')
    return values.choices.includes(value as string) ? undefined : `; use ${values.choices.join(', ')}`
  const { min, max, isLimit } = values
  if (isLimit && value === 0) return undefined
  if (Number.isSafeInteger(value) && Number(value) >= min && Number(value) <= max) return undefined
  return `; use ${formatSetting(name, min)} to ${formatSetting(name, max)}${isLimit ? ', or 0 for no limit' : ''}`
}

function conflictOf(
  name: SettingName,
  value: unknown,
  hasStore: boolean,
  factor: number,
): string | undefined {
  if (name === 'maxPendingBytes' && !hasStore)
    return ', but it needs a region with `write`: add `write: behind` to a new region, or remove this option'
  if (name === 'ttlMs' && value === 0 && hasStore)
    return ', but the entries of a region with `write` must expire: give a time to live, or leave it out for 1h'
  if (name === 'keepAfterLoss' && value === true && hasStore)
    return ', but a region with `write` loads its entries from the database after a loss: remove this option'
  if (name === 'minInSync' && Number(value) > factor)
    return `, but the replication factor is ${factor}, so quorum writes would always be rejected; lower it`
  return undefined
}
