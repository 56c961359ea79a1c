/** Whether the condition of an operation holds for the present entry of its key. */

import { type Engine, type EntryIndex, Freshness, NO_ENTRY } from '../../engine/engine.ts'
import { isAbsence } from '../../wire/absences.ts'
import { specOf } from '../../wire/operation-specs.ts'
import { ConditionCode, Opcode, type Operation, VALUE_VERSION_OFFSET } from '../../wire/operations.ts'

/** Whether writes find the key's stored entry, which may be NO_ENTRY. It must be fresh, and not a cached absence. */
export function isPresent(engine: Engine, entry: EntryIndex, nowMs: number): boolean {
  return entry !== NO_ENTRY && engine.isFresh(entry, nowMs) && !isAbsence(engine.codec(entry))
}

/** @param entry the present entry, if there is one */
export function conditionHolds(engine: Engine, op: Operation, entry: EntryIndex | undefined): boolean {
  switch (op.condition) {
    case ConditionCode.absent:
      return entry === undefined
    case ConditionCode.present:
      return entry !== undefined
    case ConditionCode.version:
      if (entry === undefined) return false
      // An entry gets a new version with every change, even of its expiry, while its value keeps the version of the
      // write that stored it. A client adds VALUE_VERSION_OFFSET to the epoch to have the version of the value compared.
      return op.conditionEpoch < VALUE_VERSION_OFFSET
        ? engine.versionEpoch(entry) === op.conditionEpoch &&
            engine.versionSequence(entry) === op.conditionSequence
        : engine.valueEpoch(entry) === op.conditionEpoch - VALUE_VERSION_OFFSET &&
            engine.valueSequence(entry) === op.conditionSequence
    default:
      return true
  }
}

/** Whether the write is sure to leave its key as it is: its condition fails, or it needs an entry and there is none. */
export function changesNothing(
  engine: Engine,
  partition: number,
  op: Operation,
  body: Uint8Array,
  nowMs: number,
): boolean {
  const storesValue = op.opcode === Opcode.set || op.opcode === Opcode.fill
  if (!storesValue && !specOf(op.opcode).needsEntry) return false
  const hash = engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
  const storedEntry = engine.find(partition, op.regionId, hash, body, op.keyStart, op.keyEnd)
  if (!storesValue) return storedEntry === NO_ENTRY || engine.freshness(storedEntry, nowMs) === Freshness.gone
  return !conditionHolds(engine, op, isPresent(engine, storedEntry, nowMs) ? storedEntry : undefined)
}
