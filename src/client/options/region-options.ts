/**
 * The options of `cache.region`, and their validation. They belong to the returned object, not to the region in the
 * cluster.
 */

import { invalidArgument } from '../../kernel/errors.ts'
import { checkType, refuseUnknown } from '../../kernel/option-checks.ts'
import type { Serializer } from '../codecs/value-format.ts'
import { isStandardSchema, type StandardSchema } from '../formats/standard-schema.ts'
import { STORE_OPTIONS, type StoreOptions } from '../stores/store-options.ts'
import { checkSerializer } from './client-options.ts'

/** `'v1'`, `'v2'` and so on. */
export type KeyVersion = `v${number}`

export interface RegionOptions<V = unknown> {
  /**
   * A synchronous Standard Schema validator, such as one of Zod, Valibot or ArkType. A write that does not fit rejects
   * with SERIALIZATION. Reads return the validator's output, and a stored value that does not fit is a miss.
   */
  readonly schema?: StandardSchema<V>
  /** The format of the region's values. It does not apply to messages. Default: the client's `serializer`. */
  readonly serializer?: 'msgpack' | 'json' | Serializer
  /** Stored with each value, from `'v1'` on. A value of another version is a miss, unless `migrate` converts it. */
  readonly version?: KeyVersion
  /**
   * For each older version that stays readable, a synchronous function that converts its values to `version`. `v0`
   * stands for values without a version. If the function throws or returns `undefined`, the read is a miss.
   */
  readonly migrate?: { readonly [from: KeyVersion]: (old: never) => NoInfer<V> | undefined }
}

const REGION_OPTIONS: readonly (keyof RegionOptions)[] = ['schema', 'serializer', 'version', 'migrate']
const VERSION_PATTERN = /^v(0|[1-9]\d{0,8})$/

/** @throws CacheError INVALID_ARGUMENT naming the option. */
export function checkRegionOptions(name: string, options: RegionOptions & Partial<StoreOptions>): void {
  checkType(name, 'the name of a region', 'string')
  if (
    typeof options !== 'object' ||
    options === null ||
    // Options inside a collection would be ignored, but an empty one stands for no options.
    (Symbol.iterator in options && !(options as Iterable<unknown>)[Symbol.iterator]().next().done) ||
    options instanceof Date ||
    isStandardSchema(options)
  )
    throw invalidArgument("the options of a region are an object: region('users', { schema })")
  refuseUnknown(options, [...REGION_OPTIONS, ...STORE_OPTIONS], 'region')
  const { schema, serializer, version, migrate } = options
  if (schema !== undefined && !isStandardSchema(schema))
    throw invalidArgument(
      'schema must be a Standard Schema validator, such as z.object({ … }) of Zod; for Avro give serializer: avro(schema)',
    )
  checkSerializer(serializer)
  if (version !== undefined && !(versionNumber(version) > 0))
    throw invalidArgument("version must be 'v1', 'v2' and so on")
  if (migrate !== undefined) checkMigrate(migrate, version)
}

/** Returns the number of a version, such as 2 for `'v2'`, or NaN if the argument is not a version. */
export function versionNumber(version: unknown): number {
  return typeof version === 'string' ? Number(VERSION_PATTERN.exec(version)?.[1]) : Number.NaN
}

function checkMigrate(migrate: unknown, version: KeyVersion | undefined): void {
  const example = "{ version: 'v2', migrate: { v1: (old) => value } }"
  if (version === undefined || typeof migrate !== 'object' || migrate === null)
    throw invalidArgument(`migrate needs a version, and has a function for each older one: ${example}`)
  for (const [from, convert] of Object.entries(migrate)) {
    if (!(versionNumber(from) < versionNumber(version)))
      throw invalidArgument(`migrate has ${JSON.stringify(from)}, which is no version before ${version}`)
    if (typeof convert !== 'function') throw invalidArgument(`migrate.${from} must be a function: ${example}`)
  }
}
