/**
 * Warms other sites with the entries of this site. This module chooses the keys, and a synchronizer sends their
 * entries. The entries are replicated like ordinary writes, but have the lowest priority in a conflict, so they never
 * replace a newer value or undo a delete.
 */

import type { Cache } from '../client/cache.ts'
import { CacheClient } from '../client/cache-client.ts'
import { refuseOtherVersion } from '../client/other-package.ts'
import { invalidArgument } from '../kernel/errors.ts'
import { refuseUnknown } from '../kernel/option-checks.ts'
import type { Synchronizer } from '../sites/synchronizer-types.ts'
import { CountedItems, type Plan, planOf, type WarmOptions, type WarmSource } from './options.ts'

/** The options of `warmAcrossRegions`. At least one of `keys` and `hotKeys` is required. */
export interface AcrossRegionsOptions extends Pick<WarmOptions<string>, 'rate' | 'onProgress' | 'signal'> {
  /** Glob patterns for the keys to send, such as `['config:*']`. A key that matches two patterns is sent twice. */
  readonly keys?: string | readonly string[]
  /** An admin client of any site. The region's 1,000 most used keys at that site are sent first. */
  readonly hotKeys?: HotKeyFinder
  /**
   * If this is given, the warmer uses this synchronizer's message bus to ask the other sites which entries have
   * arrived. By default, it connects to the sites without credentials, at the addresses that `ringcache site add` has
   * recorded.
   */
  readonly synchronizer?: Copier
}

/** The part of the `Admin` client of `ringcache/admin` that finds hot keys. */
export interface HotKeyFinder {
  getHotKeys(options: {
    readonly region: string
    readonly limit: number
  }): Promise<readonly { readonly key: string; readonly hidden: boolean }[]>
}

export type Copier = Pick<Synchronizer, 'syncAcrossRegions'>

const HOT_KEYS_MAX = 1000
/**
 * The batch size and concurrency for sending. A batch has at most 16 MiB of values in flight, so two batches fill half
 * of the synchronizer's queue.
 */
const PACE = { batchSize: 256, concurrency: 2 }
const NEEDS_SITES =
  "warmAcrossRegions needs the names of sites, such as ['us'], or for all sites the synchronizer of the region"

/**
 * Returns the sites that the first argument of `warmAcrossRegions` names, or undefined for all sites.
 * @throws CacheError INVALID_ARGUMENT for any other argument, because ignoring it would send entries to all sites
 */
export function siteNamesOf(to: Iterable<string> | Copier): string[] | undefined {
  if (!to || 'syncAcrossRegions' in Object(to)) return undefined
  if (typeof to === 'string') return [to]
  if (typeof to === 'object' && Symbol.iterator in to) return [...to]
  throw invalidArgument(NEEDS_SITES)
}

/**
 * Validates the options of `warmAcrossRegions`, and returns the plan and the source of keys for the run.
 * @throws CacheError INVALID_ARGUMENT
 */
export function acrossSites(
  cache: Cache,
  copier: Copier,
  regions: readonly string[] | undefined,
  options: AcrossRegionsOptions,
): { readonly plan: Plan<string>; readonly source: WarmSource<string> } {
  if (typeof copier?.syncAcrossRegions !== 'function') throw invalidArgument(NEEDS_SITES)
  const { keys = [], hotKeys, synchronizer: _, ...ofRun } = options ?? {}
  refuseUnknown(
    options ?? {},
    ['keys', 'hotKeys', 'synchronizer', 'rate', 'onProgress', 'signal'],
    'warmAcrossRegions',
  )
  const patterns = [...new Set([keys].flat())]
  if (patterns.some((pattern) => typeof pattern !== 'string' || pattern === ''))
    throw invalidArgument("keys must be glob patterns, such as ['config:*']")
  if (hotKeys !== undefined && typeof hotKeys?.getHotKeys !== 'function')
    throw invalidArgument('hotKeys must be an admin client: see connectAdmin of ringcache/admin')
  if (patterns.length === 0 && hotKeys === undefined)
    throw invalidArgument(
      "warmAcrossRegions needs the option keys or hotKeys; for all entries give keys: '*'",
    )
  return {
    plan: {
      ...planOf<string>({ ...ofRun, ...PACE }, 'warmAcrossRegions'),
      copy: (batch, signal) =>
        copier.syncAcrossRegions({ keys: batch }, { signal, ...(regions && { regions }) }),
    },
    source: async ({ signal }) => {
      // This call without keys validates the site names, so that a wrong name fails even if no key matches.
      await copier.syncAcrossRegions({ keys: [] }, { signal, ...(regions && { regions }) })
      const hot = hotKeys === undefined ? new Set<string>() : await hottest(cache, hotKeys)
      async function* matches(): AsyncGenerator<string> {
        for (const pattern of patterns)
          for await (const key of cache.scan(pattern, { signal })) if (!hot.has(key)) yield key
      }
      async function* all(): AsyncGenerator<string> {
        yield* hot
        yield* matches()
      }
      // The keys are counted in a separate scan. This allows an estimate of the remaining time without holding all keys
      // in memory.
      let count = hot.size
      for await (const _ of matches()) count++
      return new CountedItems(all(), count)
    },
  }
}

/**
 * Returns the region's hottest keys without the client's key prefix. Nodes report keys with the prefix, but the
 * client's methods expect keys without it.
 */
async function hottest(cache: Cache, finder: HotKeyFinder): Promise<Set<string>> {
  refuseOtherVersion(cache, 'warming by hot keys')
  const prefix = cache instanceof CacheClient ? cache.handle.prefix : ''
  const found = await finder.getHotKeys({ region: cache.regionName, limit: HOT_KEYS_MAX })
  const usable = found.filter(({ key, hidden }) => !hidden && key.startsWith(prefix) && key !== prefix)
  return new Set(usable.map(({ key }) => key.slice(prefix.length)))
}
