/**
 * Applies effects (the logged results of writes) to the engine, at the primary and at its followers alike. No other
 * code turns log records into entries.
 *
 * A batch is applied completely or not at all (R151), so only its first effect can be refused. The later effects may
 * exceed the memory limit. Further batches that need memory are then refused until the node is within its limit again.
 *
 * A primary applies the very bytes that it logs, instead of changing its memory directly. So replicas cannot differ in
 * the effect of an operation, or in the outcome that they record for its id. If applying throws because memory is full,
 * nothing was changed or logged, and the write can be refused. Reading the bytes again is cheap, because they are in
 * the processor's cache.
 */

import {
  type Engine,
  EntryDraft,
  type EntryIndex,
  type LargeValue,
  NO_ENTRY,
  RemovalReason,
} from '../../engine/engine.ts'
import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { OperationTable } from '../state/clients/operation-table.ts'
import type { StatePorts } from '../state/feature-ports.ts'
import type { NodeState } from '../state/node-state.ts'
import type { RegionTable } from '../state/regions/region-table.ts'
import { ReservedRemovals } from '../state/regions/reserved-entries.ts'
import type { Replica } from '../state/replicas/replica.ts'
import { fillDraft } from './effect-draft.ts'
import { Effect, EffectKind, isRewrite, readEffect } from './effects.ts'

/** Returns the staged value with this id: a large value that was transferred separately from its log record. */
export type ResolveStage = (stageId: number) => LargeValue | undefined

const REMOVAL_REASONS: Readonly<Record<number, RemovalReason>> = {
  [EffectKind.evicted]: RemovalReason.evicted,
  [EffectKind.expired]: RemovalReason.expired,
}

export class Applier {
  readonly #engine: Engine
  readonly #operations: OperationTable
  readonly #draft: EntryDraft = new EntryDraft()
  readonly #reader: ByteReader = new ByteReader(new Uint8Array(0))
  readonly #effect: Effect = new Effect()
  readonly #regions: RegionTable
  readonly #features: StatePorts
  /** The next three flags are false only in tests that break their rules. */
  readonly #invalidatesOnFollowers: boolean
  readonly #hidesUntilRemoved: boolean
  readonly #reliesOnInvalidationStamps: boolean
  readonly reservedRemovals: ReservedRemovals = new ReservedRemovals()
  /** The number of entries that the last clear or clear step has removed, or is known to hide. */
  removedCount = 0
  /** The partition time at which the primary logged the last applied effect, or 0 if the effect does not say. */
  loggedAtMs = 0
  /**
   * The latest time of an entry's creation or of an invalidation in the last applied effect, or 0 if it has neither.
   */
  latestMs = 0

  constructor({ engine, operations, regions, features, brokenRules }: NodeState) {
    this.#invalidatesOnFollowers = isRuleEnabled(brokenRules, 'invalidation-hides')
    this.#hidesUntilRemoved = isRuleEnabled(brokenRules, 'hidden-until-removed')
    this.#reliesOnInvalidationStamps = isRuleEnabled(brokenRules, 'match-outside-history')
    this.#regions = regions
    this.#features = features
    this.#engine = engine
    this.#operations = operations
  }

  /** Returns the id of the staged value to which the effect in `bytes[start..end)` refers, or −1 if there is none. */
  stageOf(bytes: Uint8Array, start: number, end: number): number {
    const effect = this.#effect
    readEffect(this.#reader.reset(bytes, start, end), effect)
    if (!effect.staged) return -1
    return effect.kind === EffectKind.set ? effect.stageId : this.#reader.reset(bytes, end - 4, end).uint32()
  }

  /**
   * Applies the effect in `bytes[start..end)` as operation `sequence` of the partition, ordered in `versionEpoch`, and
   * stores its outcome under its operation id. The caller advances `replica.lastSequence`.
   * @param nowMs monotonic time from which the outcome is kept
   * @throws CacheError OVERLOADED if memory is full, UNKNOWN_REGION: nothing was changed. PROTOCOL_ERROR if it is
   * malformed.
   */
  apply(
    replica: Replica,
    bytes: Uint8Array,
    start: number,
    end: number,
    versionEpoch: number,
    sequence: number,
    nowMs: number,
    resolveStage: ResolveStage | undefined,
  ): void {
    const reader = this.#reader.reset(bytes, start, end)
    const effect = this.#effect
    readEffect(reader, effect)
    const { kind, hasId, sessionLow, sessionHigh, counter, number } = effect
    // Everything that can fail comes before the first change.
    const outcomes = hasId ? this.#operations.session(sessionLow, sessionHigh) : undefined
    outcomes?.reserve(counter)
    // The creation time of a set says when it was logged, unless the set has a numeric result. An increment, for
    // example, keeps the creation time of its counter.
    this.latestMs = 0
    this.loggedAtMs = kind === EffectKind.set && Number.isNaN(number) ? effect.createdAtMs : 0
    let payload: Uint8Array | undefined
    if (kind === EffectKind.batch) {
      const { count, staged } = effect
      payload = bytes.slice(effect.resultsStart, effect.resultsEnd)
      const start = reader.at
      this.#checkBatch(count, staged)
      reader.at = start
      for (let index = 0; index < count; index++) {
        readEffect(reader, effect)
        if (index === 0) this.#applyEffect(replica, bytes, versionEpoch, sequence, resolveStage)
        else this.#applyLaterBatchEffect(replica, bytes, versionEpoch, sequence, resolveStage)
      }
    } else {
      this.#checkRegion()
      this.#applyEffect(replica, bytes, versionEpoch, sequence, resolveStage)
    }
    if (outcomes !== undefined) {
      outcomes.lastWriteMs = nowMs
      outcomes.hasGrace = replica.role !== 'primary'
      // Every replica removes the same entries, so the log need not contain the count.
      const result = kind === EffectKind.clear || kind === EffectKind.clearBegun ? this.removedCount : number
      outcomes.record(counter, replica.partition, versionEpoch, sequence, result, payload)
    }
  }

  /**
   * Stores the entry that the set in `bytes[start..end)` describes, and returns it.
   * @param keepsNewer leaves an entry of a later version in place. Only tests that break a rule set it
   * @throws CacheError OVERLOADED, UNKNOWN_REGION, PROTOCOL_ERROR
   */
  store(
    replica: Replica,
    bytes: Uint8Array,
    start: number,
    end: number,
    versionEpoch: number,
    sequence: number,
    resolveStage: ResolveStage | undefined,
    keepsNewer: boolean,
  ): EntryIndex {
    const effect = this.#effect
    readEffect(this.#reader.reset(bytes, start, end), effect)
    if (effect.kind !== EffectKind.set || effect.hasId) {
      throw new CacheError('PROTOCOL_ERROR', 'an effect in place of an entry does not store one')
    }
    this.#checkRegion()
    const engine = this.#engine
    const { regionId, keyStart, keyEnd } = effect
    const hash = engine.hashKey(regionId, bytes, keyStart, keyEnd)
    if (keepsNewer) {
      const existingEntry = engine.find(replica.partition, regionId, hash, bytes, keyStart, keyEnd)
      if (existingEntry !== NO_ENTRY && engine.versionSequence(existingEntry) > sequence) return existingEntry
    }
    this.#put(replica, bytes, hash, versionEpoch, sequence, resolveStage)
    return engine.find(replica.partition, regionId, hash, bytes, keyStart, keyEnd)
  }

  /** Reads the whole batch, so that a malformed batch or a lack of memory is found before anything is applied. */
  #checkBatch(count: number, isStaged: boolean): void {
    const effect = this.#effect
    let mayExceedMemoryLimit = false
    for (let index = 0; index < count; index++) {
      readEffect(this.#reader, effect)
      if (effect.kind === EffectKind.batch || effect.hasId || (effect.staged && !isStaged)) {
        throw new CacheError('PROTOCOL_ERROR', 'an effect that can not be part of a batch')
      }
      this.#checkRegion()
      mayExceedMemoryLimit ||=
        index > 0 && (effect.kind === EffectKind.set || effect.kind === EffectKind.expiry)
    }
    if (mayExceedMemoryLimit) this.#engine.log.admitBatch(count)
  }

  /**
   * Applies an effect after the first of a batch, which must not fail. The first attempt compacts memory if necessary.
   * Only if that is not enough does the second attempt exceed the memory limit.
   */
  #applyLaterBatchEffect(
    replica: Replica,
    bytes: Uint8Array,
    versionEpoch: number,
    sequence: number,
    resolveStage: ResolveStage | undefined,
  ): void {
    try {
      this.#applyEffect(replica, bytes, versionEpoch, sequence, resolveStage)
    } catch (error) {
      if (!(error instanceof CacheError) || error.code !== 'OVERLOADED') throw error
      this.#engine.log.overdraw(() => this.#applyEffect(replica, bytes, versionEpoch, sequence, resolveStage))
    }
  }

  #checkRegion(): void {
    const { regionId, kind } = this.#effect
    // A snapshot may have restored a pending clear of a region that the topology lacks. Its steps must still apply.
    if (kind === EffectKind.clearStep) return
    if (!this.#engine.hasRegion(regionId) && !this.#regions.addDroppedOrHidden(regionId)) {
      throw new CacheError('UNKNOWN_REGION', `an effect on region ${regionId}, which is not known here yet`)
    }
  }

  #applyEffect(
    replica: Replica,
    bytes: Uint8Array,
    versionEpoch: number,
    sequence: number,
    resolveStage: ResolveStage | undefined,
  ): void {
    const engine = this.#engine
    const effect = this.#effect
    const { partition } = replica
    const { regionId, keyStart, keyEnd } = effect
    if (effect.kind === EffectKind.unchanged) return
    const observer = this.#features.entries
    if (effect.kind === EffectKind.clearStep) {
      const clear = { regionId, prefix: bytes.subarray(keyStart, keyEnd), sequence: effect.clearSequence }
      this.removedCount = engine.clears.remove(partition, clear, effect.fromHash, effect.nextHash)
      return
    }
    if (effect.kind === EffectKind.clear || effect.kind === EffectKind.clearBegun) {
      const prefix = new Uint8Array(bytes.subarray(keyStart, keyEnd))
      this.removedCount =
        effect.kind === EffectKind.clear
          ? engine.clears.removeImmediately(partition, regionId, prefix)
          : engine.clears.begin(partition, { regionId, prefix, sequence })
      observer.keysCleared(partition, regionId, prefix)
      observer.entriesCleared(replica, regionId, prefix)
      return
    }
    if (effect.kind === EffectKind.tagInvalidated || effect.kind === EffectKind.tagMatched) {
      if (!this.#invalidatesOnFollowers && replica.role !== 'primary') return
      const tag = bytes.slice(keyStart, keyEnd)
      const { createdAtMs: timeMs, graceMs: graceMaxMs } = effect
      this.latestMs = timeMs
      const sweptSequence = this.#hidesUntilRemoved ? effect.settled : sequence - 1
      const hasInvalidationStamp = effect.kind === EffectKind.tagMatched && this.#reliesOnInvalidationStamps
      engine.tags.invalidate(
        partition,
        { regionId, tag, sequence, timeMs, graceMaxMs },
        sweptSequence,
        hasInvalidationStamp,
      )
      observer.entriesHidden(replica, regionId, tag, effect.kind, hasInvalidationStamp)
      return
    }
    const hash = engine.hashKey(regionId, bytes, keyStart, keyEnd)
    if ((effect.kind === EffectKind.set && !isRewrite(effect)) || effect.kind === EffectKind.deleted)
      observer.keyWritten(partition, hash)
    if (effect.kind === EffectKind.set) {
      this.latestMs = Math.max(this.latestMs, effect.createdAtMs)
      const storedEntry = this.#put(replica, bytes, hash, versionEpoch, sequence, resolveStage)
      observer.entryStored(replica, regionId, hash, storedEntry)
      return
    }
    observer.entryChanges(partition, hash)
    const entry = engine.find(partition, regionId, hash, bytes, keyStart, keyEnd)
    if (entry === NO_ENTRY) return
    if (engine.roleCount(entry) > 0) {
      const tags = new ByteWriter(64)
      engine.copyTags(entry, tags)
      this.reservedRemovals.recordRemoval(partition, sequence, hash, tags.toBytes())
    }
    if (effect.kind === EffectKind.expiry) {
      const { state } = replica
      if (state.kind === 'learner') {
        const entryEpoch = engine.versionEpoch(entry)
        const entrySequence = engine.versionSequence(entry)
        if (!state.learner.isVerified(hash, entryEpoch, entrySequence)) {
          // This replica is still receiving a copy of the partition, and its entry may be outdated. With the new
          // version, the entry would look current. So it is removed, and arrives again with the copy (R45).
          engine.remove(entry)
          return
        }
        // The copy of the partition may be ahead of the log. The entry is then newer than this change, and stays.
        if (entryEpoch > versionEpoch || (entryEpoch === versionEpoch && entrySequence > sequence)) return
      }
      engine.setExpiry(entry, effect.expiresAtMs, versionEpoch, sequence, effect.ttlMs)
      observer.expiryChanged(replica, regionId, hash, entry)
      return
    }
    observer.entryEnds(replica, regionId, hash, entry, effect.kind)
    engine.remove(entry, REMOVAL_REASONS[effect.kind])
  }

  #put(
    replica: Replica,
    bytes: Uint8Array,
    hash: number,
    versionEpoch: number,
    sequence: number,
    resolveStage: ResolveStage | undefined,
  ): EntryIndex {
    const effect = this.#effect
    const draft = this.#draft
    draft.partition = replica.partition
    draft.regionId = effect.regionId
    draft.hash = hash
    draft.versionEpoch = versionEpoch
    draft.versionSequence = sequence
    fillDraft(draft, effect, bytes)
    if (effect.staged) {
      const large = resolveStage?.(effect.stageId)
      if (large === undefined)
        throw new CacheError('INTERNAL', `the value of stage ${effect.stageId} is not here`)
      draft.large = large
    }
    const entry = this.#engine.put(draft)
    draft.large = undefined
    return entry
  }
}
