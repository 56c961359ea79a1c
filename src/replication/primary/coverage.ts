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
import { keeps } from '../../kernel/rule-switch.ts'
import type { Durability, RegionRecord } from '../../topology/topology.ts'
import type { AskedPartition } from '../../wire/searches.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { Outcome } from '../state/clients/outcome.ts'
import type { NodeState } from '../state/node-state.ts'
import type { ConfirmationRound, LinearizableReads } from './linearizable-reads.ts'
import { isServed, type ServedPartition, type ServedPartitions } from './served-partitions.ts'

export interface CoverageParts extends NodeState {
  readonly reads: LinearizableReads
  readonly shipping: LogShipping
}

export interface SearchRequest {
  readonly region: RegionRecord
  readonly durability: Durability
  readonly partitions: readonly AskedPartition[]
  /** The pending response, which will list the covered partitions. Its `applied` says that something was changed. */
  readonly outcome: Outcome
  /**
   * The size of the tags or values in the request. It counts towards the flow-control credit of the client's stream.
   */
  readonly bytes?: number
}

/** Something that one partition waits for. */
interface Wait {
  readonly served: ServedPartition
  isOver(): boolean
}

/** The longest wait (two heartbeats) for a peer that no quorum needs. A peer silent for that long is not awaited. */
const PEER_WAIT_MS = 500

export class Coverage {
  readonly #parts: CoverageParts
  readonly #request: SearchRequest
  readonly #ended: () => void
  readonly #searched: ServedPartitions
  readonly #found: readonly number[]
  readonly #waits: Wait[] = []
  /** The partitions that the answer names. It is undefined while any partition still waits. */
  #covered: ServedPartitions | undefined
  #round: ConfirmationRound | undefined
  /** The following flags are false only in tests that break their rules. */
  readonly #waitsForCommit: boolean
  readonly #needsRound: boolean
  readonly #waitsForClients: boolean
  readonly #waitsForPeers: boolean

  /** @param found the partitions in which the search had a match */
  constructor(
    parts: CoverageParts,
    request: SearchRequest,
    searched: ServedPartitions,
    found: readonly number[],
    ended: () => void,
  ) {
    this.#searched = searched
    this.#found = found
    this.#parts = parts
    this.#request = request
    this.#ended = ended
    this.#waitsForCommit = keeps(parts.brokenRules, 'search-waits-for-commit')
    this.#needsRound = keeps(parts.brokenRules, 'search-confirmed')
    this.#waitsForClients = keeps(parts.brokenRules, 'search-waits-for-clients')
    this.#waitsForPeers = keeps(parts.brokenRules, 'search-waits-for-peers')
  }

  await(): void {
    const { durability, region } = this.#request
    if (durability !== 'one' && this.#waitsForCommit) this.#awaitLogs()
    if (durability !== 'one' && region.coherent === true && this.#waitsForClients) this.#awaitClients()
    this.#round = this.#parts.reads.beginRound((nowMs) => this.#check(nowMs))
    this.#check(this.#round.arrivedMs)
  }

  fail(code: ErrorCode, why: string): void {
    this.#end()
    failSearch(this.#request, code, why)
  }

  #awaitLogs(): void {
    const needsAll = this.#request.durability === 'all'
    for (const replica of this.#parts.replicas.ahead()) {
      const served = this.#searched.get(replica.partition)
      if (served === undefined) continue
      const { lastSequence } = replica
      const isOver = (): boolean => (needsAll ? replica.allSequence : replica.commitSequence) >= lastSequence
      this.#waits.push({ served, isOver })
    }
  }

  #awaitClients(): void {
    const { unacknowledged, clock } = this.#parts
    for (const served of this.#searched.all) {
      if (unacknowledged.isAcknowledged(served.partition, undefined)) continue
      let isAcknowledged = false
      this.#waits.push({ served, isOver: () => isAcknowledged })
      unacknowledged.whenAcknowledged(served.partition, undefined, () => {
        isAcknowledged = true
        this.#check(clock.monotonicMs())
      })
    }
  }

  #check(nowMs: number): void {
    const round = this.#round
    const { outcome } = this.#request
    if (round === undefined || outcome.settled) return
    this.#covered ??= this.#coveredBy(round)
    if (this.#covered === undefined || this.#awaitsPeers(round, nowMs)) {
      if (nowMs >= outcome.deadlineMs) this.fail('TIMEOUT', 'not enough replicas answered in time')
    } else if (this.#covered.all.length === 0) {
      this.fail('NOT_PRIMARY', 'the partitions changed their epoch')
    } else {
      this.#end()
      outcome.payload = this.#covered.encode(this.#found)
      outcome.complete()
    }
  }

  /** Returns the covered partitions, or undefined while one that this node still serves is not covered yet. */
  #coveredBy(round: ConfirmationRound): ServedPartitions | undefined {
    const { samples } = this.#searched
    if (this.#request.durability !== 'one' && this.#needsRound) {
      for (const sample of samples)
        if (isServed(sample) && !this.#parts.reads.confirms(round, sample.replica)) return undefined
    }
    for (const wait of this.#waits) if (!wait.isOver() && isServed(wait.served)) return undefined
    return samples.every(isServed) ? this.#searched : this.#searched.filter(isServed)
  }

  /**
   * Whether the answer still waits for peers outside the quorums. If a node received the invalidation stamp only after
   * the call had returned, it would hide entries that were written after the call.
   */
  #awaitsPeers({ stamp, arrivedMs }: ConfirmationRound, nowMs: number): boolean {
    const { outcome } = this.#request
    const endMs = Math.min(arrivedMs + PEER_WAIT_MS, (arrivedMs + outcome.deadlineMs) / 2)
    if (!outcome.applied || nowMs >= endMs || !this.#waitsForPeers) return false
    return this.#parts.shipping.isAwaited(stamp, nowMs - PEER_WAIT_MS)
  }

  #end(): void {
    if (this.#round !== undefined) this.#parts.reads.endRound(this.#round)
    this.#ended()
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
