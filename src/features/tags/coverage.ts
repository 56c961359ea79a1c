/**
 * Delays the answer of a search (a request that visits many partitions, such as a tag invalidation) until the answer is
 * certain for each partition that it names (R124).
 *
 * Even "nothing found" reveals the state of a partition, like a linearizable read of all its keys. So a partition
 * counts as *covered* only when all of the following hold:
 * - A quorum holds the log up to the moment of the search. Otherwise a failover could bring back a deleted entry.
 * - A quorum has acknowledged a frame that was sent after the search. This confirmation round proves that no other node
 *   was primary, and that the invalidation stamps of the search survive this node.
 * - In a coherent region, the near caches have acknowledged all changes so far.
 *
 * One confirmation round serves all partitions, and only logs that are ahead of their followers are checked. A
 * partition whose epoch changes meanwhile is left out of the answer.
 */

import { CacheError, type ErrorCode } from '../../kernel/errors.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { LogShipping } from '../../replication/followers/log-shipping.ts'
import type { ConfirmationRound, LinearizableReads } from '../../replication/primary/linearizable-reads.ts'
import type { Outcome } from '../../replication/state/clients/outcome.ts'
import type { NodeState } from '../../replication/state/node-state.ts'
import type { Durability, RegionRecord } from '../../topology/topology.ts'
import type { AskedPartition } from '../../wire/searches.ts'
import type { UnacknowledgedChanges } from '../near-caches/unacknowledged-changes.ts'
import { isServed, type ServedPartition, type ServedPartitions } from './served-partitions.ts'

export interface CoverageParts extends NodeState {
  readonly unacknowledged: UnacknowledgedChanges
  readonly reads: LinearizableReads
  readonly shipping: LogShipping
}

export interface SearchRequest {
  readonly region: RegionRecord
  readonly durability: Durability
  readonly partitions: readonly AskedPartition[]
  /** The pending response, which will list the covered partitions. `outcome.applied` is set once data has changed. */
  readonly outcome: Outcome
  /**
   * The size of the tags or values in the request. It counts towards the flow-control credit of the client's stream.
   */
  readonly bytes?: number
}

/** A condition that must be met before a partition is covered. */
interface PartitionCondition {
  readonly served: ServedPartition
  isMet(): boolean
}

/** The longest wait (two heartbeats) for a peer that no quorum needs. A peer silent for that long is not awaited. */
const PEER_WAIT_MS = 500

export class Coverage {
  readonly #parts: CoverageParts
  readonly #request: SearchRequest
  readonly #onEnd: () => void
  readonly #searchedPartitions: ServedPartitions
  readonly #matchedPartitions: readonly number[]
  readonly #conditions: PartitionCondition[] = []
  /** The partitions that the answer names. It is undefined while any partition still waits. */
  #coveredPartitions: ServedPartitions | undefined
  #round: ConfirmationRound | undefined
  /** The following flags are false only in tests that break their rules. */
  readonly #waitsForCommit: boolean
  readonly #needsRound: boolean
  readonly #waitsForClients: boolean
  readonly #waitsForPeers: boolean

  /** @param matchedPartitions the partitions in which the search had a match */
  constructor(
    parts: CoverageParts,
    request: SearchRequest,
    searched: ServedPartitions,
    matchedPartitions: readonly number[],
    onEnd: () => void,
  ) {
    this.#searchedPartitions = searched
    this.#matchedPartitions = matchedPartitions
    this.#parts = parts
    this.#request = request
    this.#onEnd = onEnd
    this.#waitsForCommit = isRuleEnabled(parts.brokenRules, 'search-waits-for-commit')
    this.#needsRound = isRuleEnabled(parts.brokenRules, 'search-confirmed')
    this.#waitsForClients = isRuleEnabled(parts.brokenRules, 'search-waits-for-clients')
    this.#waitsForPeers = isRuleEnabled(parts.brokenRules, 'search-waits-for-peers')
  }

  answerWhenCovered(): void {
    const { durability, region } = this.#request
    if (durability !== 'one' && this.#waitsForCommit) this.#addLogConditions()
    if (durability !== 'one' && region.coherent === true && this.#waitsForClients)
      this.#addNearCacheConditions()
    this.#round = this.#parts.reads.beginRound((nowMs) => this.#answerIfCovered(nowMs))
    this.#answerIfCovered(this.#round.arrivedMs)
  }

  fail(code: ErrorCode, why: string): void {
    this.#end()
    failSearch(this.#request, code, why)
  }

  #addLogConditions(): void {
    const needsAll = this.#request.durability === 'all'
    for (const replica of this.#parts.replicas.primariesAhead()) {
      const served = this.#searchedPartitions.get(replica.partition)
      if (served === undefined) continue
      const { lastSequence } = replica
      const isMet = (): boolean => (needsAll ? replica.allSequence : replica.commitSequence) >= lastSequence
      this.#conditions.push({ served, isMet })
    }
  }

  #addNearCacheConditions(): void {
    const { unacknowledged, clock } = this.#parts
    for (const served of this.#searchedPartitions.all) {
      if (unacknowledged.isAcknowledged(served.partition, undefined)) continue
      let isAcknowledged = false
      this.#conditions.push({ served, isMet: () => isAcknowledged })
      unacknowledged.whenAcknowledged(served.partition, undefined, () => {
        isAcknowledged = true
        this.#answerIfCovered(clock.monotonicMs())
      })
    }
  }

  #answerIfCovered(nowMs: number): void {
    const round = this.#round
    const { outcome } = this.#request
    if (round === undefined || outcome.settled) return
    this.#coveredPartitions ??= this.#coveredBy(round)
    if (this.#coveredPartitions === undefined || this.#mustWaitForPeers(round, nowMs)) {
      if (nowMs >= outcome.deadlineMs) this.fail('TIMEOUT', 'not enough replicas answered in time')
    } else if (this.#coveredPartitions.all.length === 0) {
      this.fail('NOT_PRIMARY', 'the partitions changed their epoch')
    } else {
      this.#end()
      outcome.payload = this.#coveredPartitions.encode(this.#matchedPartitions)
      outcome.complete()
    }
  }

  /** Returns the covered partitions, or undefined if a partition that this node still serves is not covered yet. */
  #coveredBy(round: ConfirmationRound): ServedPartitions | undefined {
    const { samples } = this.#searchedPartitions
    if (this.#request.durability !== 'one' && this.#needsRound) {
      for (const sample of samples)
        if (isServed(sample) && !this.#parts.reads.confirms(round, sample.replica)) return undefined
    }
    for (const condition of this.#conditions)
      if (!condition.isMet() && isServed(condition.served)) return undefined
    return samples.every(isServed) ? this.#searchedPartitions : this.#searchedPartitions.filter(isServed)
  }

  /**
   * Whether the answer still waits for peers outside the quorums. A tag invalidation reaches them as an invalidation
   * stamp (a Lamport timestamp). A peer that received it after the client's call had returned would wrongly hide
   * entries written after that call.
   */
  #mustWaitForPeers({ stamp, arrivedMs }: ConfirmationRound, nowMs: number): boolean {
    const { outcome } = this.#request
    const endMs = Math.min(arrivedMs + PEER_WAIT_MS, (arrivedMs + outcome.deadlineMs) / 2)
    if (!outcome.applied || nowMs >= endMs || !this.#waitsForPeers) return false
    return this.#parts.shipping.awaitsAckAfter(stamp, nowMs - PEER_WAIT_MS)
  }

  #end(): void {
    if (this.#round !== undefined) this.#parts.reads.endRound(this.#round)
    this.#onEnd()
  }
}

/** Fails a search with `code`, or with OUTCOME_UNKNOWN if the search has already changed something. */
export function failSearch({ outcome }: SearchRequest, code: ErrorCode, why: string): void {
  outcome.fail(
    outcome.applied
      ? new CacheError('OUTCOME_UNKNOWN', `${why}; some entries may be invalidated: invalidate them again`)
      : new CacheError(code, why),
  )
}
