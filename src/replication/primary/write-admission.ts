/** Checks that a region accepts a write, and that the primary can give the write the requested durability. */

import { ByteReader } from '../../kernel/bytes.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import type { Durability, RegionRecord } from '../../topology/topology.ts'
import { isCheck, readAtomicMember } from '../../wire/atomic.ts'
import { specOf } from '../../wire/operation-specs.ts'
import { DurabilityCode, Opcode, Operation } from '../../wire/operations.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { SelfFencing } from '../state/cluster/self-fencing.ts'
import type { Replica } from '../state/replicas/replica.ts'

const REMOVALS: ReadonlySet<number> = new Set([
  Opcode.delete,
  Opcode.getAndDelete,
  Opcode.clear,
  Opcode.invalidate,
])

/**
 * Checks that the partition accepts writes now, and that enough replicas are reachable for the durability.
 * @returns the number of in-sync replicas that can be reached, this node included
 * @throws CacheError UNAVAILABLE, NOT_ENOUGH_REPLICAS
 */
export function requireWritable(
  { selfFencing, shipping }: { readonly selfFencing: SelfFencing; readonly shipping: LogShipping },
  replica: Replica,
  durability: Durability,
): number {
  if (durability === 'one' && selfFencing.mayBeReplaced(replica)) {
    throw new CacheError('UNAVAILABLE', 'this node has lost contact with the cluster: use another node')
  }
  if (replica.frozen) {
    throw new CacheError('UNAVAILABLE', 'the partition is moving to another node: try again')
  }
  const available = shipping.availableReplicaCount(replica)
  const needed = durability === 'one' ? 1 : durability === 'all' ? replica.members.length + 1 : replica.quorum
  if (available < needed) {
    throw new CacheError(
      'NOT_ENOUGH_REPLICAS',
      `${durability} needs ${needed} replicas in sync and ${available} can be reached: bring nodes back, or write with a lower durability`,
    )
  }
  return available
}

/**
 * Returns the replicas that a write to the region needs in this partition. An operator who has forced a recovery on a
 * single node has chosen to go on with one copy. That does not extend to write-behind, whose writes exist nowhere else.
 */
export function minInSyncOf({ minInSync, write }: RegionRecord, replica: Replica): number {
  return replica.isLoneSurvivor && write !== 'behind' ? 1 : minInSync
}

/**
 * Refuses a write while fewer replicas are available than the region's `minInSync`. Removals are accepted, because
 * refusing one would leave an outdated value readable.
 * @throws CacheError NOT_ENOUGH_REPLICAS
 */
export function requireMinInSync(
  region: RegionRecord,
  replica: Replica,
  available: number,
  op: Operation,
  body: Uint8Array,
): void {
  if (available >= minInSyncOf(region, replica) || ignoresMinInSync(region, op, body)) return
  throw new CacheError(
    'NOT_ENOUGH_REPLICAS',
    `the region ${region.name} needs ${region.minInSync} replicas in sync and ${available} can be reached: bring nodes back, or accept fewer copies with \`ringcache region alter ${region.name} --min-in-sync ${available}\``,
  )
}

function ignoresMinInSync({ write }: RegionRecord, op: Operation, body: Uint8Array): boolean {
  switch (op.opcode) {
    // Pending writes must still drain to the database while new ones are refused (R141).
    case Opcode.settle:
    case Opcode.settleRow:
      return true
    // With write-behind, the replicas are the only record that the row is to be deleted.
    case Opcode.storeDeletion:
      return write === 'through'
    case Opcode.atomic:
      return onlyRemoves(op, body)
    default:
      return REMOVALS.has(op.opcode)
  }
}

/** Whether an atomic group consists of checks and removals. */
function onlyRemoves(group: Operation, body: Uint8Array): boolean {
  const reader = new ByteReader(body, group.valueStart, group.valueEnd)
  const member = new Operation()
  for (let left = group.count; left > 0; left--) {
    readAtomicMember(reader, member)
    if (!isCheck(member) && !REMOVALS.has(member.opcode)) return false
  }
  return true
}

/** Refuses operations that would bypass the database of a region that has one. @throws CacheError INVALID_ARGUMENT */
export function requireAllowedWithStore(region: RegionRecord, op: Operation): void {
  const { withStore } = specOf(op.opcode)
  if (withStore === 'allowed' || (withStore === 'with-lease' && op.token > 0)) return
  throw bypassesStoreError(region)
}

export function bypassesStoreError({ name }: RegionRecord): CacheError {
  return invalidArgument(
    `the entries of the region ${name} are copies of rows in a database: change them with set and delete of cache.region('${name}', { store }). Counters, atomic groups and changes of the expiry need another region`,
  )
}

/** @throws CacheError INVALID_ARGUMENT unless the region has a database behind it */
export function requireStore({ name, write }: RegionRecord): void {
  if (write === undefined)
    throw invalidArgument(`the region ${name} writes to no database: it was created without \`write\``)
}

/**
 * Returns the durability of a write. Coherent regions and regions with a database always use at least `quorum`.
 * @param code the DurabilityCode of the operation
 */
export function durabilityOf(code: number, region: RegionRecord): Durability {
  const durability = requestedDurability(code, region)
  return durability === 'one' && (region.coherent === true || region.write !== undefined)
    ? 'quorum'
    : durability
}

function requestedDurability(code: number, region: RegionRecord): Durability {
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
