/**
 * The LEASE operation renews or ends a fill lease, which is one client's right to load and store a missing entry. The
 * call resolves to whether the client still held the lease.
 */

import { Flag, Opcode } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { DescribedCall } from '../calls/described-call.ts'
import type { RegionHandle } from '../calls/target.ts'

/**
 * All steps but `renew` end the lease. `found-nothing` tells the calls waiting in other processes that no value exists
 * (R159), and `failed` that this load has no result for them (R54).
 */
export type LeaseStep = 'renew' | 'end' | 'found-nothing' | 'failed'

/**
 * @param tags the encoded tags of a value that was loaded but is not stored in the cache. If one of these tags was
 * invalidated since the lease was granted, the call resolves to false.
 */
export function leaseCall(
  { region, key }: { readonly region: RegionHandle; readonly key: string },
  token: number,
  step: LeaseStep,
  deadlineMs: number,
  tags?: Uint8Array,
): DescribedCall<boolean> {
  return new DescribedCall(
    { deadlineMs, timeoutMs: 0 },
    {
      operation: 'getOrSet',
      opcode: Opcode.lease,
      region,
      at: key,
      flags:
        (step === 'found-nothing' ? Flag.foundNothing : 0) |
        (step === 'failed' ? Flag.loadFailed : 0) |
        (tags !== undefined ? Flag.tags : 0),
      write(w) {
        w.varint(token)
        w.varint(step === 'renew' ? 1 : 0)
        if (tags !== undefined) w.raw(tags)
      },
      otherStatus: Status.absent,
      read: (_r, { status }) => status === Status.ok,
    },
  )
}
