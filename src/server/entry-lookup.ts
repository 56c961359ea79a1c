/**
 * Finds the entry that a read may see, given its expiry, the roles that it is reserved for, the tags that the read
 * names, and write-behinds that have not reached the database.
 *
 * A read that names a tag must not see an entry that was written before the tag was invalidated. So the Lamport
 * timestamp of the write (its write stamp) is compared with that of the invalidation (the invalidation stamp). The
 * look-up sets `op.hasInvalidationStamp` and `op.isStaleByTag` if a tag affected the result.
 */

import { type Engine, type EntryIndex, Freshness, NO_ENTRY } from '../engine/engine.ts'
import type { Clock } from '../kernel/clock.ts'
import { type BrokenRules, isRuleEnabled } from '../kernel/rule-switch.ts'
import type { Replicator } from '../replication/replicator.ts'
import { findPendingRecord } from '../replication/state/regions/hidden-regions.ts'
import type { Replica } from '../replication/state/replicas/replica.ts'
import { isAbsence } from '../wire/absences.ts'
import { Codec, Flag, Opcode, type Operation, ReadCode, tagRanges } from '../wire/operations.ts'

export interface EntryLookupPorts {
  readonly engine: Engine
  readonly replicator: Replicator
  readonly clock: Clock
  readonly brokenRules?: BrokenRules | undefined
}

export class EntryLookup {
  readonly #ports: EntryLookupPorts
  // The following flags are false only in tests that break their rules.
  readonly #checksInvalidationStamps: boolean
  readonly #seesPendingRecords: boolean

  constructor(ports: EntryLookupPorts) {
    this.#ports = ports
    this.#checksInvalidationStamps = isRuleEnabled(ports.brokenRules, 'read-checks-marks')
    this.#seesPendingRecords = isRuleEnabled(ports.brokenRules, 'read-sees-record')
  }

  /** Returns the key's cached entry, or else its write-behind that has not reached the database, or else NO_ENTRY. */
  findVisible(
    replica: Replica,
    op: Operation,
    body: Uint8Array,
    hash: number,
    nowMs: number,
    isStaleAccepted: boolean = (op.flags & Flag.allowStale) !== 0,
  ): EntryIndex {
    const { engine } = this.#ports
    op.hasInvalidationStamp = false
    op.isStaleByTag = false
    if (op.readKind === ReadCode.record) return findPendingRecord(engine, replica.partition, op, body)
    const entry = this.#cachedEntry(replica, op, body, hash, nowMs, isStaleAccepted)
    if (entry !== NO_ENTRY) return entry
    const record = this.pendingRecord(replica, op, body)
    // A record without a codec stands for a pending delete.
    return record === NO_ENTRY || engine.codec(record) === Codec.none ? NO_ENTRY : record
  }

  /** The record of a write-behind of the operation's key that has not reached the database yet, or NO_ENTRY. */
  pendingRecord({ partition }: Replica, op: Operation, body: Uint8Array): EntryIndex {
    const { engine, replicator } = this.#ports
    const isWriteBehind = replicator.region(op.regionId)?.write === 'behind' && this.#seesPendingRecords
    return isWriteBehind ? findPendingRecord(engine, partition, op, body) : NO_ENTRY
  }

  /** The entry of the operation's key, if the operation may see it. */
  #cachedEntry(
    replica: Replica,
    op: Operation,
    body: Uint8Array,
    hash: number,
    nowMs: number,
    isStaleAccepted: boolean,
  ): EntryIndex {
    const { engine } = this.#ports
    const entry = engine.find(replica.partition, op.regionId, hash, body, op.keyStart, op.keyEnd)
    if (entry === NO_ENTRY) return NO_ENTRY
    const freshness = engine.freshness(entry, nowMs)
    if (freshness === Freshness.gone || (freshness === Freshness.stale && !isStaleAccepted)) return NO_ENTRY
    if (!engine.admits(entry, op.roles)) return NO_ENTRY
    if (op.opcode !== Opcode.fetch && isAbsence(engine.codec(entry))) return NO_ENTRY
    if (op.tagCount === 0) return entry
    for (const { start, end } of tagRanges(op, body)) {
      const freshnessByStamp = this.#freshnessByStamp(entry, op, body, start, end)
      if (freshnessByStamp !== Freshness.fresh) op.hasInvalidationStamp = true
      else if (!engine.tags.isInvalidated(entry, false, body, start, end, nowMs)) continue
      if (!isStaleAccepted || freshnessByStamp === Freshness.gone) return NO_ENTRY
      if (engine.tags.isInvalidated(entry, true, body, start, end, nowMs)) return NO_ENTRY
      op.isStaleByTag = true
    }
    return entry
  }

  /**
   * The entry's freshness according to the invalidation stamps of the tag in `body[start..end)`. A tag that the entry
   * carries is ignored here, because its invalidations are applied through the log (R127).
   */
  #freshnessByStamp(
    entry: EntryIndex,
    op: Operation,
    body: Uint8Array,
    start: number,
    end: number,
  ): Freshness {
    const { engine, clock } = this.#ports
    const stamp = engine.stamp(entry)
    if (stamp === engine.invalidationStamps.highest || !this.#checksInvalidationStamps) return Freshness.fresh
    const hash = engine.hashTag(op.regionId, body, start, end)
    const freshnessByStamp = engine.invalidationStamps.freshness(
      hash,
      stamp,
      body,
      op.keyStart,
      op.keyEnd,
      clock.monotonicMs(),
    )
    return freshnessByStamp === Freshness.fresh || engine.carries(entry, body.subarray(start, end))
      ? Freshness.fresh
      : freshnessByStamp
  }
}
