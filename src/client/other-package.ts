/**
 * Warming, sites and a few other features use the internals of a client, which may come from the other package
 * (docs/internals/decisions/0047-client-package.md). Internals change between versions, so only copies of the same
 * version recognize each other.
 */

import { invalidArgument } from '../kernel/errors.ts'
import { shareClass } from '../kernel/shared-classes.ts'
import { RELEASE_VERSION } from '../wire/release.ts'

/** Makes `instanceof type` true for the instances that either package of this version has created. */
export function shareInternalClass(type: { readonly prototype: object }, name: string): void {
  shareClass(type, `${RELEASE_VERSION} ${name}`)
}

export function isOtherVersion(cache: unknown): boolean {
  if (typeof cache !== 'object' || cache === null || !('core' in cache && 'handle' in cache)) return false
  return !(Symbol.for(`ringcache ${RELEASE_VERSION} CacheClient`) in cache)
}

/**
 * Refuses a client of another version. Other implementations of `Cache`, such as an application's wrapper, pass.
 * @param feature what needs the client, for the error message
 * @throws CacheError INVALID_ARGUMENT
 */
export function refuseOtherVersion(cache: unknown, feature: string): void {
  if (!isOtherVersion(cache)) return
  throw invalidArgument(
    `${feature} has version ${RELEASE_VERSION}, but this cache comes from another version: install the same version of ringcache and ringcache-client`,
  )
}
