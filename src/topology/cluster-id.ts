/**
 * The id of a cluster: 32 hex digits. From feature level 7 on it tells when the cluster was founded, so that a cluster that
 * replaces another one can give higher fencing tokens without knowing anything of it. Earlier ids are random throughout.
 *
 * id := random (12 digits), wall-clock milliseconds (12), MARK (8)
 */

import type { ClusterId } from '../kernel/ids.ts'
import { type Random, randomHex } from '../kernel/random.ts'

/** A random id ends like this once in four billion times. */
const MARK = '00000007'

/** @param foundedMs undefined if some founder runs a release that would ignore it */
export function newClusterId(random: Random, foundedMs: number | undefined): ClusterId {
  const digits = randomHex(random, 32)
  if (foundedMs === undefined) return digits as ClusterId
  const time = Math.max(0, Math.floor(foundedMs)).toString(16).padStart(12, '0')
  return `${digits.slice(0, 12)}${time}${MARK}` as ClusterId
}

/** Milliseconds since the Unix epoch; 0 if the id does not tell. */
export function foundedMsOf(clusterId: string): number {
  return clusterId.endsWith(MARK) ? Number.parseInt(clusterId.slice(12, 24), 16) || 0 : 0
}
