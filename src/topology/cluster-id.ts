/**
 * The id of a cluster has 32 hex digits. From feature level 7 on, it contains the cluster's creation time. A cluster
 * that replaces an earlier cluster can thus issue higher fencing tokens without knowing anything about its predecessor.
 * Older ids are entirely random.
 *
 * id := random (12 digits), wall-clock milliseconds (12), MARK (8)
 */

import type { ClusterId } from '../kernel/ids.ts'
import { type Random, randomHex } from '../kernel/random.ts'

/**
 * The suffix that marks an id as containing a creation time. One in four billion random ids has this suffix by chance.
 */
const MARK = '00000007'

/** @param foundedMs the creation time to embed */
export function newClusterId(random: Random, foundedMs: number): ClusterId {
  const digits = randomHex(random, 32)
  const time = Math.max(0, Math.floor(foundedMs)).toString(16).padStart(12, '0')
  return `${digits.slice(0, 12)}${time}${MARK}` as ClusterId
}

/** Returns the cluster's creation time in milliseconds since the Unix epoch, or 0 if the id contains no time. */
export function foundedMsOf(clusterId: string): number {
  return clusterId.endsWith(MARK) ? Number.parseInt(clusterId.slice(12, 24), 16) || 0 : 0
}
