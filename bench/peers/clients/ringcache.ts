/**
 * Benchmark clients that use ringcache's public API with its defaults: the default serializer, reads from the primary,
 * and quorum writes. The ringcache client is loaded from dist, which is what users install.
 */

import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { otherBuild, THIS_BUILD } from '../build.ts'
import type { Entry, Peer, PeerClient } from '../peer.ts'
import type { UserRecord } from '../records.ts'

/** The part of the client that the benchmark uses. */
export interface RingcacheClient<V> {
  get(key: string): Promise<V | undefined>
  set(key: string, value: V): Promise<unknown>
  mget(keys: readonly string[]): Promise<(V | undefined)[]>
  mset(entries: readonly (readonly [string, V])[]): Promise<unknown>
  close(): Promise<void>
}

interface RingcacheOptions {
  readonly nearCache?: { readonly maxEntries: number; readonly values: 'copy' | 'frozen' | 'shared' }
}

interface RingcacheLibrary {
  connect<V>(
    options: RingcacheOptions & { nodes: readonly string[]; timeout: string },
  ): Promise<RingcacheClient<V>>
}

export const ringcache: Peer = {
  name: 'ringcache',
  servers: 'ringcache',
  library: undefined,
  workloads: ['A', 'B', 'C', 'mget100', 'mset100'],
  about: 'ringcache, 3 nodes, 3 copies, quorum writes, primary reads, no near cache',
  connect: async (addresses) => new RingcachePeer(await connectRingcache<UserRecord>(addresses)),
}

/** The benchmark setup that runs the client and nodes of the ringcache build given by `--build`. */
export const ringcacheBuild: Peer = {
  ...ringcache,
  name: 'ringcache-build',
  servers: 'ringcache-build',
  about: 'ringcache as it was built in the folder of --build, otherwise the same',
  connect: async (addresses) =>
    new RingcachePeer(await connectRingcache<UserRecord>(addresses, otherBuild())),
}

const WITH_NEAR = { ...ringcache, workloads: ['A', 'B', 'C'] } as const
/** The near-cache options. The capacity is a tenth of the workloads' default number of keys. */
const NEAR = { maxEntries: 10_000, values: 'frozen' } as const

/** The benchmark setup in which each client has a near cache that holds a tenth of the keys. */
export const ringcacheNear: Peer = {
  ...WITH_NEAR,
  name: 'ringcache-near',
  about: 'ringcache, each client with a near cache of 10,000 entries',
  connect: async (addresses) =>
    new RingcachePeer(await connectRingcache<UserRecord>(addresses, THIS_BUILD, { nearCache: NEAR })),
}

export const ringcacheNearCoherent: Peer = {
  ...WITH_NEAR,
  name: 'ringcache-near-coherent',
  servers: 'ringcache-coherent',
  about: 'the same, in a coherent region',
  connect: async (addresses) =>
    new RingcachePeer(await connectRingcache<UserRecord>(addresses, THIS_BUILD, { nearCache: NEAR })),
}

/**
 * The benchmark setup that measures the nodes' overhead for tracking the contents of near caches. The client's near
 * cache holds only one entry, so the nodes do the tracking but still serve almost every read.
 */
export const ringcacheTracked: Peer = {
  ...WITH_NEAR,
  name: 'ringcache-tracked',
  about: 'ringcache, each client with a near cache of one entry: what noting the readers costs',
  connect: async (addresses) =>
    new RingcachePeer(
      await connectRingcache<UserRecord>(addresses, THIS_BUILD, { nearCache: { ...NEAR, maxEntries: 1 } }),
    ),
}

export async function connectRingcache<V>(
  addresses: readonly string[],
  build: string = THIS_BUILD,
  options: RingcacheOptions = {},
): Promise<RingcacheClient<V>> {
  const exports: unknown = await import(pathToFileURL(join(build, 'dist', 'lib', 'index.js')).href)
  // The cast is needed because dist does not exist when types are checked. `RingcacheLibrary` describes the members
  // that are used.
  return (exports as RingcacheLibrary).connect<V>({ nodes: addresses, timeout: '10s', ...options })
}

class RingcachePeer implements PeerClient {
  readonly #cache: RingcacheClient<UserRecord>

  constructor(cache: RingcacheClient<UserRecord>) {
    this.#cache = cache
  }

  get(key: string): Promise<UserRecord | undefined> {
    return this.#cache.get(key)
  }

  set(key: string, value: UserRecord): Promise<unknown> {
    return this.#cache.set(key, value)
  }

  mget(keys: readonly string[]): Promise<readonly (UserRecord | undefined)[]> {
    return this.#cache.mget(keys)
  }

  mset(entries: readonly Entry[]): Promise<unknown> {
    return this.#cache.mset(entries)
  }

  close(): Promise<void> {
    return this.#cache.close()
  }
}
