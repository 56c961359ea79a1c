/**
 * Divides a node's memory for entries (its room) among the primaries that fill it, by max-min fairness per partition
 * (R103). The level of a primary is the average number of bytes in its partitions on the node.
 *
 * - If the primaries hold more than the room, all get the same maximum level. Those above it have to evict, those below
 *   it keep what they have, and the result fills the room exactly.
 * - Otherwise each primary may reach the level of the fullest primary, plus all free bytes. So no primary exceeds its
 *   share unless the node exceeds its room. The shares then add up to more than the room, which is safe because the
 *   node divides it again as it fills.
 */

/** What one primary holds on the node. */
export interface Claim {
  /** The number of the primary's partitions on the node, which is at least 1. */
  readonly partitions: number
  readonly bytes: number
}

/** @returns the bytes that each claim may hold, in the order of `claims` */
export function fairShares(claims: readonly Claim[], roomBytes: number): number[] {
  const freeBytes = roomBytes - sumOf(claims, 'bytes')
  const level =
    freeBytes >= 0 ? Math.max(0, ...claims.map(bytesPerPartition)) : levelThatFillsRoom(claims, roomBytes)
  return claims.map(({ partitions }) => Math.ceil(level * partitions + Math.max(0, freeBytes)))
}

/** The bytes per partition at which the claims fill the room exactly. */
function levelThatFillsRoom(claims: readonly Claim[], roomBytes: number): number {
  let remainingBytes = Math.max(0, roomBytes)
  let partitions = sumOf(claims, 'partitions')
  for (const claim of [...claims].sort((a, b) => bytesPerPartition(a) - bytesPerPartition(b))) {
    if (bytesPerPartition(claim) >= remainingBytes / partitions) return remainingBytes / partitions
    remainingBytes -= claim.bytes
    partitions -= claim.partitions
  }
  return 0
}

function bytesPerPartition({ bytes, partitions }: Claim): number {
  return bytes / partitions
}

function sumOf(claims: readonly Claim[], field: keyof Claim): number {
  return claims.reduce((sum, claim) => sum + claim[field], 0)
}
