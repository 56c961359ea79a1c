/**
 * The option `replication: n` of a write: the write is acknowledged once at least n replicas hold it.
 *
 * The replication factor is fixed per partition, so the option can only choose how many replicas to wait for. For each
 * attempt, the client picks the lowest durability that reaches n members of the partition's in-sync set. The attempt
 * carries the partition's epoch, so the primary refuses it if that set has changed.
 */

import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { groupOf, majorityOf } from '../../topology/topology.ts'
import { DurabilityCode } from '../../wire/operations.ts'
import type { WriteOptions } from '../options/client-options.ts'
import type { Target } from './target.ts'

/** Returns the validated option, or 0 if it is not set. @throws CacheError INVALID_ARGUMENT */
export function replicationOf(options: WriteOptions | undefined): number {
  const copies = options?.replication
  if (copies === undefined) return 0
  if (Number.isSafeInteger(copies) && copies >= 1) return copies
  throw invalidArgument(
    "replication must be a number of copies, such as 2; to wait for all copies in sync, use durability: 'all'",
  )
}

/**
 * Returns the DurabilityCode for one attempt: the highest of the requested durability, the region's durability, and the
 * one that reaches `copies` replicas. If `copies` is 0, the requested durability is returned unchanged.
 * @throws CacheError INVALID_ARGUMENT if `copies` exceeds the replication factor, NOT_ENOUGH_REPLICAS if it exceeds the
 * size of the in-sync set
 */
export function durabilityFor(
  copies: number,
  requestedDurability: number,
  { topology, regionId, partition }: Target,
): number {
  const region = copies === 0 ? undefined : topology.regions.find((record) => record.regionId === regionId)
  if (region === undefined) return requestedDurability
  const { name, replicationFactor } = groupOf(topology, region)
  if (copies > replicationFactor)
    throw invalidArgument(
      `replication is ${copies}, and the factor of the region ${region.name} is ${replicationFactor}: ask for fewer copies, or run \`ringcache group alter ${name} --factor ${copies}\``,
    )
  const inSyncCount = topology.partitions[partition]?.inSync.length ?? 0
  if (copies > inSyncCount)
    throw new CacheError(
      'NOT_ENOUGH_REPLICAS',
      `replication needs ${copies} replicas in sync, and the partition has ${inSyncCount}: bring nodes back, or ask for fewer copies`,
    )
  const neededDurability = copies === 1 ? 'one' : copies <= majorityOf(inSyncCount) ? 'quorum' : 'all'
  return Math.max(requestedDurability, DurabilityCode[region.durability], DurabilityCode[neededDurability])
}
