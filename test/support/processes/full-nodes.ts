/**
 * Fills the memory of a cluster's nodes, as happens to a cache after some time in use. This module imports nothing from
 * src.
 */

/** The methods of a cache that `fillNodes` uses. */
export interface FillableCache {
  set(key: string, value: Uint8Array): Promise<unknown>
  get(key: string): Promise<unknown>
  stats(): Promise<{ readonly evictions: number }>
}

/** The number of bytes that are written concurrently in one round. */
const ROUND_BYTES = 512 * 1024
/**
 * One earlier entry is read for every `READ_EVERY` writes. The entries that were read are evicted later than their
 * neighbours in memory, so the node's memory becomes fragmented.
 */
const READ_EVERY = 7

/** Writes entries until a third of them have been evicted. `cache` must have compression disabled. */
export async function fillNodes(cache: FillableCache, valueBytes: number): Promise<void> {
  const value = new Uint8Array(valueBytes)
  const perRound = Math.ceil(ROUND_BYTES / valueBytes)
  const before = (await cache.stats()).evictions
  let written = 0
  do {
    const numbers = Array.from({ length: perRound }, () => written++)
    await Promise.all(numbers.map((n) => cache.set(`filler:${n}`, value)))
    await Promise.all(numbers.filter((n) => n % READ_EVERY === 0).map((n) => cache.get(`filler:${n >> 1}`)))
  } while (3 * ((await cache.stats()).evictions - before) < written)
}
