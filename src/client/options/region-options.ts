/** The options of `cache.region`, and their validation. They belong to the returned object, not to the region in the cluster. */

import { invalidArgument } from '../../kernel/errors.ts'
import { refuseUnknown } from './client-options.ts'

export type RegionOptions = Readonly<Record<never, never>>

const REGION_OPTIONS: readonly (keyof RegionOptions)[] = []

/** @throws CacheError INVALID_ARGUMENT naming the option. */
export function checkRegionOptions(options: RegionOptions): void {
  if (typeof options !== 'object' || options === null)
    throw invalidArgument("the options of a region are an object: region('users', { schema })")
  refuseUnknown(options, REGION_OPTIONS, 'region')
}
