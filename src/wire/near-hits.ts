/**
 * Encodes the near-cache hits that a client reports at the end of a USED frame: the totals per region and the most
 * often read keys.
 *
 * ```
 * USED := type(0x06) record:varint* [0 totals (region:varint key:blob hits:varint)*]
 * totals := count:varint (region:varint hits:varint absent:varint)*
 * ```
 */

import type { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'

/** The maximum number of regions in one report of near-cache hits. */
const REGIONS_MAX = 256
/** The maximum number of keys in one report of near-cache hits. */
export const HIT_KEYS_MAX: number = 64
/**
 * The marker at which the hit counts of a USED frame begin. They follow a list of ids of cached answers, and no such id
 * is 0.
 */
export const HITS_FOLLOW: number = 0

export interface KeyHits {
  readonly regionId: number
  /** The key as stored, including the client's key prefix. */
  readonly key: Uint8Array
  /** The number of near-cache hits on this key since the last report. */
  readonly hits: number
}

export interface RegionHits {
  readonly regionId: number
  /** Reads that the near cache has answered since the last report. */
  readonly hits: number
  /** The number of `hits` whose cached answer was that the key has no entry. */
  readonly absent: number
}

export interface NearHits {
  readonly regions: readonly RegionHits[]
  readonly keys: readonly KeyHits[]
}

/** Appends the near-cache hits to a USED frame. */
export function writeNearHits(w: ByteWriter, { regions, keys }: NearHits): void {
  if (keys.length === 0) return
  w.varint(HITS_FOLLOW)
  w.varint(Math.min(regions.length, REGIONS_MAX))
  for (const { regionId, hits, absent } of regions.slice(0, REGIONS_MAX)) {
    w.varint(regionId)
    w.varint(hits)
    w.varint(absent)
  }
  for (const { regionId, key, hits } of keys) {
    w.varint(regionId)
    w.blob(key)
    w.varint(hits)
  }
}

/**
 * Reads the near-cache hits of a USED frame.
 * @param r positioned after HITS_FOLLOW
 * @throws CacheError PROTOCOL_ERROR
 */
export function readNearHits(r: ByteReader): NearHits {
  const length = r.varint()
  if (length > REGIONS_MAX) throw new CacheError('PROTOCOL_ERROR', `near hits of ${length} regions`)
  const regions = Array.from({ length }, () => ({
    regionId: r.varint(),
    hits: r.varint(),
    absent: r.varint(),
  }))
  const keys: KeyHits[] = []
  while (r.remaining > 0 && keys.length < HIT_KEYS_MAX)
    keys.push({ regionId: r.varint(), key: r.blob(), hits: r.varint() })
  return { regions, keys }
}
