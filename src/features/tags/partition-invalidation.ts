/** Decides INVALIDATE, which hides the entries of one partition that carry one of the tags (R52). */

import { invalidArgument } from '../../kernel/errors.ts'
import { EffectKind, writeEffectStart, writeInvalidation } from '../../replication/log/effects.ts'
import { NO_NUMBER } from '../../replication/log/replication-log.ts'
import type { Write } from '../../replication/primary/admitted-write.ts'
import { reservedEntryError } from '../../replication/state/regions/reserved-entries.ts'
import { tagRanges } from '../../wire/operations.ts'
import type { TagInvalidatorParts } from './tag-invalidator.ts'

export function invalidateInPartition(
  { engine, features, log, shipping, tagSweeps }: TagInvalidatorParts,
  { replica, op, body, id, outcome, nowMs }: Write,
): void {
  if (op.tagCount === 0) throw invalidArgument('no tag to invalidate')
  for (const { start, end } of tagRanges(op, body)) {
    if (!engine.tags.admits(replica.partition, op.regionId, body.subarray(start, end), op.roles))
      throw reservedEntryError('some of the entries with these tags are')
  }
  tagSweeps.admit(replica, op.tagCount)
  const sweptSequence = tagSweeps.sweptSequence(replica)
  const w = log.effect
  w.clear()
  if (op.tagCount > 1) {
    writeEffectStart(w, EffectKind.batch, id, NO_NUMBER)
    w.varint(0)
    w.varint(op.tagCount)
  }
  const effectOperationId = op.tagCount > 1 ? undefined : id
  for (const { start, end } of tagRanges(op, body)) {
    const tag = body.subarray(start, end)
    features.logExport.writeLocalNote(w, replica.partition, op.regionId, 'tag')
    writeInvalidation(
      w,
      EffectKind.tagInvalidated,
      effectOperationId,
      op.regionId,
      tag,
      nowMs,
      op.graceMs,
      sweptSequence,
    )
  }
  shipping.append(replica, outcome, nowMs, undefined)
  tagSweeps.begin(replica)
}
