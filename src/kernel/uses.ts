/**
 * The times of last use as frames and snapshots carry them (engine/eviction/use-times.ts).
 *
 * `uses := clockMs:f64 count:varint (hash:u32 age:u16)*`
 */

import type { ByteReader, ByteWriter } from './bytes.ts'

/** The last uses of some entries of one partition. */
export interface Uses {
  /** A time on the partition's clock. */
  readonly clockMs: number
  readonly hashes: number[]
  /** For each hash, the time from the last use until `clockMs`, as a 16-bit floating-point number. A missing age is 0. */
  readonly ages: number[]
}

export function writeUses(w: ByteWriter, { clockMs, hashes, ages }: Uses): void {
  w.float64(clockMs)
  w.varint(hashes.length)
  for (let i = 0; i < hashes.length; i++) {
    w.uint32(hashes[i] as number)
    w.uint16(ages[i] ?? 0)
  }
}

export function readUses(r: ByteReader): Uses {
  const uses: Uses = { clockMs: r.float64(), hashes: [], ages: [] }
  for (let left = r.varint(); left > 0; left--) {
    uses.hashes.push(r.uint32())
    uses.ages.push(r.uint16())
  }
  return uses
}
