/** The request by which `clear`, its repeat and an invalidation at other sites empty a partition. */

import { Opcode } from '../../wire/operations.ts'
import type { CallDescription } from '../calls/described-call.ts'
import { durabilityFor } from '../calls/replication.ts'
import type { RegionHandle } from '../calls/target.ts'

/** CLEAR deletes the entries under the region's prefix from one partition, and returns their number. */
export function describeClear(
  region: RegionHandle,
  durability: number,
  replication: number,
  flags = 0,
): Omit<CallDescription<number>, 'at'> {
  return {
    operation: 'clear',
    opcode: Opcode.clear,
    isWrite: true,
    hasOperationId: true,
    region,
    flags: (target) => (durabilityFor(replication, durability, target) << 2) | flags,
    write: (w) => w.blob(region.prefixBytes),
    read: (r) => r.varint(),
  }
}
