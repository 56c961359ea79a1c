/** Decides FILL, with which a client stores the value that it has loaded. A FILL without a token names no lease. */

import { type EntryIndex, NO_ENTRY } from '../../engine/engine.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import { EffectKind } from '../../replication/log/effects.ts'
import { ttlField } from '../../replication/log/own-ttl.ts'
import { ttlOf, type Write } from '../../replication/primary/admitted-write.ts'
import type { PrimaryParts } from '../../replication/primary/primary.ts'
import { findPendingRecord } from '../../replication/state/regions/hidden-regions.ts'
import { Codec, Opcode, tagViews } from '../../wire/operations.ts'
import { withKeptFields } from '../updates/kept-fields.ts'
import type { FillLeases } from './fill-leases.ts'

export class Fills {
  readonly #parts: PrimaryParts
  readonly #leases: FillLeases
  /** False only in tests that break the rule. */
  readonly #pendingWriteBlocksLoads: boolean

  constructor(parts: PrimaryParts, leases: FillLeases) {
    this.#parts = parts
    this.#leases = leases
    this.#pendingWriteBlocksLoads = isRuleEnabled(parts.brokenRules, 'record-bars-loads')
  }

  decide(write: Write, hash: number, freshEntry: EntryIndex | undefined): void {
    const { replica, op, body, outcome } = write
    const { decider } = this.#parts
    if (op.token > 0 && op.codec !== Codec.none)
      this.#leases.onLoadEnded(replica.partition, hash, op, body, write.staged?.value)
    if (op.token > 0 && !this.#mayFill(write, hash)) decider.answerAbsent(replica, outcome)
    else if (op.token > 0 && op.opcode === Opcode.fill && op.codec === Codec.none)
      this.#deleteAfterEmptyLoad(write)
    else if (decider.checkCondition(write, freshEntry)) this.#store(write, hash, freshEntry)
  }

  /**
   * Whether a loaded value may be stored. The client must still hold the fill lease (the right to load the key), and no
   * write of the key may be pending for the database, since the loaded row would be about to change (R135).
   */
  #mayFill({ replica: { partition }, region, op, body }: Write, hash: number): boolean {
    const isPending =
      region.write !== undefined && findPendingRecord(this.#parts.engine, partition, op, body) !== NO_ENTRY
    return (
      !(isPending && this.#pendingWriteBlocksLoads) &&
      this.#leases.mayFill(partition, hash, op.token, tagViews(op, body))
    )
  }

  #store(write: Write, hash: number, freshEntry: EntryIndex | undefined): void {
    const { replica, region, op, nowMs } = write
    const { decider, engine } = this.#parts
    const fields = decider.keys.fieldsOfSet(write, undefined, op.graceMs)
    if (op.token <= 0) {
      const isUpdate = op.turn >= 0 && freshEntry !== undefined
      decider.logSet(
        write,
        isUpdate ? withKeptFields(engine, freshEntry, op.keeps, fields, region.ttlMs) : fields,
        'set',
      )
      return
    }
    const load = this.#leases.loadStart(replica.partition, hash, op.token)
    fields.createdAtMs = Math.max(0, nowMs - (load?.ageMs ?? 0))
    fields.ttlMs = ttlField(engine, fields, ttlOf(write))
    fields.stamp = load?.stamp ?? fields.stamp ?? 0
    decider.logSet(write, fields, 'load', region.sites && this.#leases.tagsSeen(replica.partition, hash))
  }

  /** Deletes the entry after a loader found no value for the key, so that it is not even served as stale (R132). */
  #deleteAfterEmptyLoad(write: Write): void {
    const { decider, log, shipping } = this.#parts
    log.effect.clear()
    decider.keys.keyEffect(log.effect, write, undefined, EffectKind.deleted)
    shipping.append(write.replica, write.outcome, write.nowMs, undefined)
  }
}
