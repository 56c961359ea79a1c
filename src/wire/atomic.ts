/**
 * Encodes the content of an ATOMIC operation (docs/internals/wire-format.md, "Atomic groups"). The operation is a group
 * of checks followed by mutations, whose keys are all in one partition. Either every check holds and every mutation is
 * applied, or nothing happens.
 *
 * ```
 * atomic body := target counter [ttl] count:varint member*
 * member := check | mutation
 * check  := HAS operation whose condition bits say absent, present or version (then the version's two varints),
 *           or GET operation without condition bits, then codec:u8 value:blob: the value must be equal
 * mutation := SET | DELETE | INCREMENT | GET_AND_DELETE | GET_AND_TOUCH | COUNT | RATE_LIMIT operation
 * ```
 * `target` holds the first member's key, and determines the partition. A mutation is encoded like a standalone
 * operation, but with the counter 0, because the whole group shares one operation id.
 *
 * There are three possible results:
 * - If the group was applied, the status is `ok`. It is followed by count:varint, and by the status and payload of each
 *   mutation.
 * - If a RATE_LIMIT refused the group, the status is also `ok`. It is followed by 0:u8, the varint index of that
 *   RATE_LIMIT among the mutations, and its payload.
 * - If a check failed, the status is `conditionFailed`. It is followed by the varint index of the first failed check.
 */

import type { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import { isGroupable } from './operation-specs.ts'
import {
  ConditionCode,
  Flag,
  Opcode,
  type Operation,
  readOperation,
  writeOperationStart,
  writeTarget,
} from './operations.ts'

/** The maximum number of checks plus mutations in one atomic group. */
export const ATOMIC_MEMBERS_MAX: number = 256

export type AtomicCheck =
  | { readonly kind: 'absent' | 'present' }
  | { readonly kind: 'version'; readonly partitionEpoch: number; readonly sequence: number }
  | { readonly kind: 'value'; readonly codec: number; readonly value: Uint8Array }

/** Writes a check on the key in `key[keyStart..keyEnd)`. */
export function writeAtomicCheck(
  w: ByteWriter,
  regionId: number,
  partitionEpoch: number,
  key: Uint8Array,
  keyStart: number,
  keyEnd: number,
  check: AtomicCheck,
): void {
  if (check.kind === 'value') {
    writeOperationStart(w, Opcode.get, 0, 0)
    writeTarget(w, regionId, partitionEpoch, key, keyStart, keyEnd)
    w.uint8(check.codec)
    w.blob(check.value)
    return
  }
  writeOperationStart(w, Opcode.has, ConditionCode[check.kind] << 4, 0)
  writeTarget(w, regionId, partitionEpoch, key, keyStart, keyEnd)
  if (check.kind === 'version') {
    w.varint(check.partitionEpoch)
    w.varint(check.sequence)
  }
}

/**
 * Reads the next check or mutation of an atomic group into `op`. Use `isCheck(op)` to tell the two apart.
 *
 * A check of presence or version sets `op.condition`, `conditionEpoch` and `conditionSequence`. A check of the value
 * sets `op.codec`, `valueStart` and `valueEnd`.
 * @throws CacheError PROTOCOL_ERROR if the operation is malformed or not allowed in a group
 */
export function readAtomicMember(r: ByteReader, op: Operation): void {
  readOperation(r, op)
  switch (op.opcode) {
    case Opcode.has:
      if ((op.flags & Flag.condition) === 0) {
        throw new CacheError('PROTOCOL_ERROR', 'a check of an atomic group says nothing to check')
      }
      if (op.condition === ConditionCode.version) {
        op.conditionEpoch = r.varint()
        op.conditionSequence = r.varint()
      }
      return
    case Opcode.get: {
      op.codec = r.uint8()
      const bytes = r.varint()
      op.valueStart = r.skip(bytes)
      op.valueEnd = op.valueStart + bytes
      return
    }
    case Opcode.getAndDelete:
    case Opcode.getAndTouch:
      if ((op.flags & Flag.condition) === 0) return
      throw new CacheError('PROTOCOL_ERROR', 'a condition outside the checks of an atomic group')
    default:
      if (isGroupable(op.opcode)) return
      throw new CacheError(
        'PROTOCOL_ERROR',
        `opcode 0x${op.opcode.toString(16)} can't be part of an atomic group`,
      )
  }
}

/** Whether a member read by `readAtomicMember` is a check. */
export function isCheck(op: Operation): boolean {
  return op.opcode === Opcode.has || op.opcode === Opcode.get
}
