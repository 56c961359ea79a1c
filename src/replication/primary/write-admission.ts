/** Decides whether a primary can make a write as durable as it was asked to. */

import { CacheError } from '../../kernel/errors.ts'
import type { Durability, RegionRecord } from '../../topology/topology.ts'
import { DurabilityCode } from '../../wire/operations.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { Quarantine } from '../state/cluster/quarantine.ts'
import type { Replica } from '../state/replicas/replica.ts'

/** @throws CacheError UNAVAILABLE, NOT_ENOUGH_REPLICAS */
export function requireWritable(
  { quarantine, shipping }: { readonly quarantine: Quarantine; readonly shipping: LogShipping },
  replica: Replica,
  region: RegionRecord,
  durability: Durability,
): void {
  if (durability === 'one' && quarantine.mayBeReplaced(replica)) {
    throw new CacheError('UNAVAILABLE', 'this node has lost contact with the cluster: use another node')
  }
  if (replica.frozen) {
    throw new CacheError('UNAVAILABLE', 'the partition is moving to another node: try again')
  }
  const available = shipping.available(replica)
  const needed =
    durability === 'one'
      ? 1
      : Math.max(region.minInSync, durability === 'all' ? replica.members.length + 1 : replica.quorum)
  if (available < needed) {
    throw new CacheError(
      'NOT_ENOUGH_REPLICAS',
      `${durability} needs ${needed} replicas in sync and ${available} can be reached: bring nodes back, or write with a lower durability`,
    )
  }
}

/** @param code the DurabilityCode of an operation */
export function durabilityOf(code: number, region: RegionRecord): Durability {
  const durability = givenDurability(code, region)
  return durability === 'one' && region.coherent === true ? 'quorum' : durability
}

function givenDurability(code: number, region: RegionRecord): Durability {
  switch (code) {
    case DurabilityCode.one:
      return 'one'
    case DurabilityCode.quorum:
      return 'quorum'
    case DurabilityCode.all:
      return 'all'
    default:
      return region.durability
  }
}
