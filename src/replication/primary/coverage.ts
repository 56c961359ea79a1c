/**
 * Delays the answer of a search until it holds for each partition that it names (R124).
 *
 * "Nothing here" shows the state of a partition, like a linearizable read of all its keys. So a partition is *covered* once
 * - a quorum holds the log as it was searched: an entry whose deletion is rolled back would return;
 * - a quorum has acknowledged a later frame: no other node was primary, and the marks of the search outlast this node;
 * - in a coherent region, clients know of all changes so far.
 *
 * One round serves all partitions. A partition whose epoch changes meanwhile is left out.
 */

import { CacheError, type ErrorCode } from '../../kernel/errors.ts'
import { keeps } from '../../kernel/rule-switch.ts'
import type { Durability, RegionRecord } from '../../topology/topology.ts'
import { type AskedPartition, type CoveredPartition, encodeCovered } from '../../wire/searches.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { Outcome } from '../state/clients/outcome.ts'
import type { NodeState } from '../state/node-state.ts'
import type { Replica } from '../state/replicas/replica.ts'
import type { LinearizableReads, Round } from './linearizable-reads.ts'

export interface CoverageParts extends NodeState {
  readonly reads: LinearizableReads
  readonly shipping: LogShipping
}

export interface SearchRequest {
  readonly region: RegionRecord
  readonly durability: Durability
  readonly partitions: readonly AskedPartition[]
  /** Receives the covered partitions. `applied` is set once the search has changed something. */
  readonly outcome: Outcome
}

interface Searched extends CoveredPartition {
  readonly replica: Replica
  readonly partitionEpoch: number
  /** End of the log after the visit. */
  readonly sequence: number
  isTold: boolean
}

/** A peer that no quorum needs is awaited for so long, unless it has been silent for as long. Two heartbeats. */
const PEER_WAIT_MS = 500

export class Coverage {
  readonly #parts: CoverageParts
  readonly #request: SearchRequest
  readonly #ended: () => void
  readonly #searched: Searched[] = []
  readonly #covered: Searched[] = []
  /** The partitions before this one are covered or left out. */
  #next = 0
  #round: Round | undefined
  readonly #waitsForCommit: boolean
  readonly #needsRound: boolean
  readonly #waitsForClients: boolean
  readonly #waitsForPeers: boolean

  constructor(parts: CoverageParts, request: SearchRequest, ended: () => void) {
    this.#parts = parts
    this.#request = request
    this.#ended = ended
    this.#waitsForCommit = keeps(parts.brokenRules, 'search-waits-for-commit')
    this.#needsRound = keeps(parts.brokenRules, 'search-confirmed')
    this.#waitsForClients = keeps(parts.brokenRules, 'search-waits-for-clients')
    this.#waitsForPeers = keeps(parts.brokenRules, 'search-waits-for-peers')
  }

  get isEmpty(): boolean {
    return this.#searched.length === 0
  }

  /** The visit of the partition has ended in this event-loop turn. */
  add(replica: Replica, isFound: boolean): void {
    const { unacknowledged } = this.#parts
    const { partition, partitionEpoch, lastSequence: sequence } = replica
    const isTold =
      this.#request.region.coherent !== true ||
      !this.#waitsForClients ||
      unacknowledged.isTold(partition, undefined)
    const searched = { partition, isFound, replica, partitionEpoch, sequence, isTold }
    this.#searched.push(searched)
    if (isTold) return
    unacknowledged.whenTold(partition, undefined, () => {
      searched.isTold = true
      this.#check()
    })
  }

  /** No more partitions follow. */
  await(): void {
    this.#round = this.#parts.reads.beginRound(() => this.#check())
    this.#check()
  }

  /** @param code if the search has changed nothing */
  fail(code: ErrorCode, why: string): void {
    const { outcome } = this.#request
    this.#end()
    outcome.fail(
      outcome.applied
        ? new CacheError('OUTCOME_UNKNOWN', `${why}; some entries may be invalidated: invalidate them again`)
        : new CacheError(code, why),
    )
  }

  #check(): void {
    const round = this.#round
    const { outcome } = this.#request
    if (round === undefined || outcome.settled) return
    const nowMs = this.#parts.clock.monotonicMs()
    if (!this.#advance(round) || this.#awaitsPeers(round, nowMs)) {
      if (nowMs >= outcome.deadlineMs) this.fail('TIMEOUT', 'not enough replicas answered in time')
    } else if (this.#covered.length === 0) {
      this.fail('NOT_PRIMARY', 'the partitions changed their epoch')
    } else {
      this.#end()
      outcome.payload = encodeCovered(this.#covered)
      outcome.complete()
    }
  }

  /** @returns whether no partition is left to wait for */
  #advance(round: Round): boolean {
    for (; this.#next < this.#searched.length; this.#next++) {
      const searched = this.#searched[this.#next] as Searched
      const { replica } = searched
      if (replica.role !== 'primary' || replica.partitionEpoch !== searched.partitionEpoch) continue
      if (!this.#isCovered(searched, round)) return false
      this.#covered.push(searched)
    }
    return true
  }

  #isCovered({ replica, sequence, isTold }: Searched, round: Round): boolean {
    const { durability } = this.#request
    if (durability === 'one') return true
    const held = durability === 'all' ? replica.allSequence : replica.commitSequence
    return (
      isTold &&
      (held >= sequence || !this.#waitsForCommit) &&
      (!this.#needsRound || this.#parts.reads.confirms(round, replica))
    )
  }

  /** A node that gets a mark after the call has returned would hide entries that are newer than the call. */
  #awaitsPeers({ stamp, arrivedMs }: Round, nowMs: number): boolean {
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
