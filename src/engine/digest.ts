/**
 * Computes the digest of a partition's content. Replicas that hold the same versions of the same keys have equal
 * digests.
 *
 * A digest has 64 buckets of 64 bits. The top six bits of an entry's key hash select a bucket, and a hash of (key hash,
 * version) is XORed into that bucket. If two digests differ, only the entries of the differing buckets need to be
 * compared.
 *
 * A digest cannot detect a change that keeps the version. So every change gives an entry a new version, even `expire`
 * and `touch`, and no read does. The condition `when: { version }` therefore means that nothing has happened to the
 * entry, and fails after another client's `touch`.
 */

import { mix32 } from '../kernel/hash.ts'

export const DIGEST_BUCKETS = 64

/**
 * Adds an entry to the digest, or removes it if it was added before.
 * @param sequenceHigh the bits of the entry's sequence number above the low 32 bits
 */
export function toggleDigest(
  digest: Uint32Array,
  hash: number,
  epoch: number,
  sequenceLow: number,
  sequenceHigh: number,
): void {
  const at = (hash >>> 26) << 1
  const when = versionHash(epoch, sequenceLow, sequenceHigh)
  digest[at] = (digest[at] as number) ^ lowWord(hash, when)
  digest[at + 1] = (digest[at + 1] as number) ^ highWord(hash, when, epoch)
}

/** Computes the 64 bits that one entry contributes to its digest bucket. `into` receives them as two unsigned words. */
export function digestTerm(hash: number, epoch: number, sequence: number, into: Uint32Array): void {
  const when = versionHash(epoch, sequence >>> 0, Math.floor(sequence / 0x1_0000_0000))
  into[0] = lowWord(hash, when)
  into[1] = highWord(hash, when, epoch)
}

function versionHash(epoch: number, sequenceLow: number, sequenceHigh: number): number {
  return mix32(sequenceLow ^ Math.imul(epoch, 0x9e3779b1) ^ Math.imul(sequenceHigh, 0x85ebca77))
}

function lowWord(hash: number, when: number): number {
  return mix32(hash + when)
}

function highWord(hash: number, when: number, epoch: number): number {
  return mix32(Math.imul(hash, 0xc2b2ae3d) ^ mix32(when + epoch + 0x27d4eb2f))
}
