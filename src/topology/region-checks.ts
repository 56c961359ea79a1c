/**
 * What is wrong with the settings of a region. cluster.yaml, the admin service and embedded nodes share these rules.
 *
 * Each of the three refuses a mistake, unless a release has accepted it there: then it warns, and programs keep working.
 */

import { durationIn, integerIn } from '../kernel/option-checks.ts'
import { parseBytes } from '../kernel/units.ts'
import {
  type GivenSettings,
  type NewRegion,
  REGION_SETTINGS,
  type RegionSettings,
  SETTINGS,
  type SettingName,
  typedValue,
} from './region-settings.ts'

export interface Mistake {
  readonly setting: SettingName
  readonly found: unknown
  /** Completes "size is 9". */
  readonly message: string
}

/** Further ways to write a duration without limit. `ttl()` returns Infinity for an entry without expiry. */
const NEVER: readonly unknown[] = ['never', Number.POSITIVE_INFINITY]

/**
 * Turns options into settings: renames them, and converts amounts to integers. `mistakesIn` checks the rest.
 * @throws CacheError INVALID_ARGUMENT for an amount that cannot be read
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
 * Looks only at the given settings, so that an old mistake in a region does not prevent other changes.
 * @param write the write mode of the region
 * @param factor the replication factor of its group
 */
export function mistakesIn(given: GivenSettings, write: unknown, factor: number): Mistake[] {
  return REGION_SETTINGS.flatMap((setting) => {
    const found = given[setting] ?? undefined
    if (found === undefined) return []
    const message = rangeMistake(setting, found) ?? conflictOf(setting, found, Boolean(write), factor)
    return message === undefined ? [] : [{ setting, found, message }]
  })
}

/** Whether it is a limit out of range that releases have accepted from the admin service and in embedded nodes. */
export function isOddLimit({ setting, found }: Mistake): boolean {
  if (!Number.isSafeInteger(found) || Number(found) < 0) return false
  if (setting === 'maxEntryBytes') return Number(found) >= 4096
  return setting === 'sizeBytes' || setting === 'maxEntries'
}

export function mistakeText({ setting, found, message }: Mistake, region: string): string {
  const shown = typeof found === 'string' ? JSON.stringify(found) : String(found)
  return `${SETTINGS[setting].option} of region ${region} is ${shown}${message}`
}

/** Tells a program of a mistake that is not refused. */
export function warnOfMistake(text: string): void {
  process.emitWarning(text, { type: 'CacheWarning', code: 'RINGCACHE_REGION_SETTING' })
}

function converted(name: SettingName, value: unknown, what: string): unknown {
  const { values } = SETTINGS[name]
  if (values.kind === 'choice' || values.kind === 'flag') return value
  const isNone = value === 0 || value === 'none' || (values.kind === 'duration' && NEVER.includes(value))
  if (isNone && values.isLimit) return 0
  const amount = typeof value === 'number' ? value : String(value)
  if (values.kind === 'size') return parseBytes(amount, what)
  if (values.kind === 'count') return integerIn(amount as number, what, 0)
  return Math.round(durationIn(amount, what, typedValue(name, values.min), typedValue(name, values.max)))
}

function rangeMistake(name: SettingName, value: unknown): string | undefined {
  const { values } = SETTINGS[name]
  if (values.kind === 'flag') return typeof value === 'boolean' ? undefined : '; use true or false'
  if (values.kind === 'choice')
    return values.choices.includes(value as string) ? undefined : `; use ${values.choices.join(', ')}`
  const { min, max, isLimit } = values
  if (isLimit && value === 0) return undefined
  if (Number.isSafeInteger(value) && Number(value) >= min && Number(value) <= max) return undefined
  return `; use ${typedValue(name, min)} to ${typedValue(name, max)}${isLimit ? ', or 0 for no limit' : ''}`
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
  if (name === 'minInSync' && Number(value) > factor)
    return `, but the replication factor is ${factor}, so quorum writes would always be rejected; lower it`
  return undefined
}
