/**
 * Feature levels define which messages the nodes of a cluster may exchange, and what the topology record may hold.
 *
 * The cluster has one level, stored in its topology record (topology/feature-levels/features.ts lists what each level
 * adds). Each node supports a range of levels, and announces that range in PEER_HELLO and PEER_WELCOME.
 */

import type { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'

export interface LevelRange {
  readonly min: number
  readonly max: number
}

/**
 * The feature levels at which this release runs a cluster. Raise `max` with each new level. `min` is the highest level
 * of the previous release. A stored record of a lower level is still opened, and its next commit raises it to `min`
 * (consensus/decided-value.ts).
 */
export const SUPPORTED_LEVELS: LevelRange = { min: 11, max: 12 }

const LEVEL_MAX = 65_535

export function writeLevels(w: ByteWriter, levels: LevelRange = SUPPORTED_LEVELS): void {
  w.varint(levels.min)
  w.varint(levels.max)
}

/**
 * Reads a node's range of feature levels. Any following bytes are left unread, because they are reserved for later
 * releases.
 * @throws CacheError PROTOCOL_ERROR if the range is invalid
 */
export function readLevels(r: ByteReader): LevelRange {
  const levels = { min: r.varint(), max: r.varint() }
  if (levels.min < 1 || levels.min > levels.max || levels.max > LEVEL_MAX)
    throw new CacheError('PROTOCOL_ERROR', `feature levels ${levels.min} to ${levels.max}`)
  return levels
}

/**
 * Checks that a node can work with a record of this level. Below `SUPPORTED_LEVELS.min`, the node must be one that
 * raises the record in its next commit. A node that supports the lower level would act on it instead.
 * @throws CacheError VERSION_MISMATCH naming the node and the remedy
 */
export function requireLevel(level: number, levels: LevelRange, nodeId: string): void {
  if (level > levels.max) {
    throw new CacheError(
      'VERSION_MISMATCH',
      `the cluster has feature level ${level}, ${nodeId} supports ${levels.max} at most: upgrade ringcache on ${nodeId} to the release of the other nodes`,
    )
  }
  const { min } = SUPPORTED_LEVELS
  if (level < min && levels.min < min) {
    throw new CacheError(
      'VERSION_MISMATCH',
      `the data directory has feature level ${level}, and ${nodeId} runs an earlier release: stop all nodes and upgrade them together, or run 1.5.0 on all nodes until the level is ${min}`,
    )
  }
  if (Math.max(level, min) < levels.min) {
    throw new CacheError(
      'VERSION_MISMATCH',
      `the cluster has feature level ${level}, ${nodeId} needs ${levels.min} at least: run an earlier release on ${nodeId} until the level has been raised`,
    )
  }
}
