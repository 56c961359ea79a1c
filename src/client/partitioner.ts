/**
 * Lets the application decide which nodes hold a key. Its function `partitionKey` maps the key to a region, and each
 * region can be confined to a set of nodes (a placement group). The mapping is not stored in the cluster, so all
 * processes must use the same function.
 */

import { invalidArgument, quoteKey } from '../kernel/errors.ts'
import { refuseUnknown } from '../kernel/option-checks.ts'
import type { Cache } from './cache.ts'
import { CacheClient } from './cache-client.ts'
import { iteratorError } from './calls/members.ts'
import type { ClientCore } from './client-core.ts'
import { listOfEntries } from './operations/many-entries.ts'
import { MsetResults } from './operations/mset-results.ts'
import type { ReadOptions, SetOptions, WriteOptions } from './options/client-options.ts'
import { keyMethods } from './options/key-methods.ts'
import { refuseOtherVersion } from './other-package.ts'

type SingleKeyMethod =
  | 'get'
  | 'getEntry'
  | 'has'
  | 'ttl'
  | 'getOrSet'
  | 'set'
  | 'update'
  | 'delete'
  | 'expire'
  | 'touch'
  | 'getAndDelete'
  | 'getAndTouch'
  | 'increment'
  | 'decrement'
  | 'count'
  | 'rateLimit'
  | 'lock'
  | 'tryLock'
  | 'withLock'

/** The calls of `Cache` that name keys, each sent to the region of its key. */
export interface Partitioner<V = unknown> extends Pick<Cache<V>, SingleKeyMethod | 'mget' | 'mset'> {
  /** Deletes any number of keys and returns how many existed; not atomic. */
  mdelete(keys: Iterable<string>, options?: WriteOptions): Promise<number>
  /** Returns the region of a key, for all other calls. */
  regionOf(key: string): Cache<V>
}

export interface PartitionerOptions {
  /** Returns the name of the region of a key. */
  readonly partitionKey: (key: string) => string
}

/** A region in a placement group of the same name. */
export interface PlacedRegion {
  readonly name: string
  /** The ids of the nodes that hold it. */
  readonly nodes: readonly string[]
  /**
   * The number of copies of each entry. It defaults to the factor of the group `default`, capped at the number of
   * `nodes`.
   */
  readonly factor?: number
}

export interface PlacingOptions extends PartitionerOptions {
  /** The regions to create if the cluster lacks them. Existing groups and regions stay as they are. */
  readonly partitions: readonly PlacedRegion[]
  /** What `connectAdmin` of `ringcache/admin` resolves to. */
  readonly admin: {
    readonly groups: {
      list(): Promise<readonly { readonly name: string }[]>
      create(name: string, options: Omit<PlacedRegion, 'name'>): Promise<unknown>
    }
    readonly regions: {
      get(name: string): Promise<{ readonly group: string } | undefined>
      create(name: string, options: { readonly group: string }): Promise<unknown>
    }
  }
}

/** More regions than this suggest that `partitionKey` mistakenly returns a part of the key. */
const REGIONS_MAX = 1000
const POLL_MS = 20

/** Creates the missing groups and regions first, and resolves once the client can use them. */
export function partitioner<V = unknown>(cache: Cache<V>, options: PlacingOptions): Promise<Partitioner<V>>
/**
 * Returns an object that sends each call to the region that `partitionKey` names.
 * @throws CacheError INVALID_ARGUMENT
 */
export function partitioner<V = unknown>(cache: Cache<V>, options: PartitionerOptions): Partitioner<V>
export function partitioner<V>(
  cache: Cache<V>,
  options: PartitionerOptions & Partial<PlacingOptions>,
): Partitioner<V> | Promise<Partitioner<V>> {
  refuseOtherVersion(cache, 'partitioner')
  if (!(cache instanceof CacheClient) || typeof options?.partitionKey !== 'function')
    throw invalidArgument(
      'partitioner needs what connect() resolves to, and { partitionKey: (key) => region }',
    )
  refuseUnknown(options, ['partitionKey', 'partitions', 'admin'], 'partitioner')
  const { partitionKey, partitions, admin } = options
  const router = createPartitioner<V>(cache, partitionKey)
  if (partitions === undefined && admin === undefined) return router
  if (!Array.isArray(partitions) || admin?.groups === undefined)
    throw invalidArgument(
      'to create groups, partitioner needs both partitions: [{ name, nodes }] and admin, a client of ringcache/admin',
    )
  return createMissingRegions(cache, partitions, admin).then(() => router)
}

function createPartitioner<V>(cache: Cache<V>, partitionKey: (key: string) => string): Partitioner<V> {
  const regions = new Map<string, Cache<V>>()
  const regionOf = (key: string): Cache<V> => {
    if (typeof key !== 'string') throw invalidArgument(`a key must be a string, not of type ${typeof key}`)
    const name = partitionKey(key)
    const cachedRegion = regions.get(name)
    if (cachedRegion !== undefined) return cachedRegion
    if (typeof name !== 'string' || name === '' || regions.size >= REGIONS_MAX)
      throw invalidArgument(
        `partitionKey must return the name of one of at most ${REGIONS_MAX} regions, and did not for ${quoteKey(key)}`,
      )
    const region = cache.region(name)
    regions.set(name, region)
    return region
  }
  /** Calls `run` once for each region with that region's items. A failure is thrown only after all calls have ended. */
  const runPerRegion = async <Item, Result>(
    items: readonly Item[],
    keyOf: (item: Item) => string,
    run: (region: Cache<V>, items: Item[]) => Promise<Result>,
  ): Promise<Result[]> => {
    const itemsByRegion = Map.groupBy(items, (item) => regionOf(keyOf(item)))
    const results = [...itemsByRegion].map(([region, part]) => run(region, part))
    await Promise.allSettled(results)
    return Promise.all(results)
  }
  const singleKeyMethods = keyMethods().map((method) => [
    method,
    async (key: string, ...rest: unknown[]) => {
      const region = regionOf(key)
      return Reflect.apply(Reflect.get(region, method), region, [key, ...rest])
    },
  ])
  return {
    ...Object.fromEntries(singleKeyMethods),
    regionOf,
    async mget(keys: Iterable<string>, options?: ReadOptions) {
      const all = listOf(keys)
      const values = new Map<string, V | undefined>()
      await runPerRegion(all, identity, async (region, part) => {
        const found = await region.mget(part, options)
        for (const [i, key] of part.entries()) values.set(key, found[i])
      })
      return all.map((key) => values.get(key))
    },
    async mset(entries: Parameters<Cache<V>['mset']>[0], options?: SetOptions & { readonly when?: never }) {
      // The cast is safe, because each region's `mset` validates its entries.
      const all = listOf(listOfEntries(entries) as Iterable<readonly [string, V]>)
      const results = new MsetResults()
      const keyOf = (entry: readonly [string, V]): string => entry?.[0]
      await runPerRegion(all, keyOf, (region, part) =>
        results.recordPart(part.map(keyOf), region.mset(part, options)),
      )
      return results.versions()
    },
    async mdelete(keys: Iterable<string>, options?: WriteOptions) {
      const counts = await runPerRegion(listOf(keys), identity, (region, part) =>
        region.mdelete(part, options),
      )
      return counts.reduce((sum, count) => sum + count, 0)
    },
  }
}

function identity(key: string): string {
  return key
}

function listOf<T>(items: Iterable<T>): T[] {
  try {
    if (typeof items === 'object' && items !== null && Symbol.iterator in items) return [...items]
  } catch (cause) {
    throw iteratorError(cause)
  }
  throw invalidArgument('a call of many keys takes a list, such as an array')
}

async function createMissingRegions<V>(
  cache: CacheClient<V>,
  partitions: readonly PlacedRegion[],
  { groups, regions }: PlacingOptions['admin'],
): Promise<void> {
  for (const { name, ...placing } of partitions) {
    // The options are checked here, because `groups.create` sees them only if the group is new.
    refuseUnknown(placing, ['nodes', 'factor', 'partitions'], 'a region of partitioner')
    const hasRegion = async (): Promise<boolean> => {
      const { group } = (await regions.get(name)) ?? {}
      if (group === undefined || group === name) return group !== undefined
      throw invalidArgument(
        `the region ${name} is in the group ${group}, and cannot change it: choose another name`,
      )
    }
    if (!(await hasRegion())) {
      const hasGroup = async (): Promise<boolean> =>
        (await groups.list()).some((group) => group.name === name)
      if (!(await hasGroup())) await awaitCreation(groups.create(name, placing), hasGroup)
      await awaitCreation(regions.create(name, { group: name }), hasRegion)
    }
    await waitForRegion(cache.core, name)
  }
}

/**
 * Awaits the creation of a group or region. A failure is ignored if `exists` is true, because another process was
 * faster.
 */
async function awaitCreation(creation: Promise<unknown>, exists: () => Promise<boolean>): Promise<void> {
  try {
    await creation
  } catch (error) {
    if (!(await exists())) throw error
  }
}

/**
 * Waits, for at most the client's timeout, until the client knows the region. Nodes announce it shortly after its
 * creation.
 */
async function waitForRegion(core: ClientCore, region: string): Promise<void> {
  const { deadlineMs } = core.deadline(undefined)
  const isKnown = (): boolean => core.router.topology.regions.some(({ name }) => name === region)
  while (core.router.hasTopology && !isKnown() && core.clock.nowMs() < deadlineMs) await core.pause(POLL_MS)
}
