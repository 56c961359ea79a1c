/**
 * Delays the answer of a search until it holds for each partition that it names (R124).
 *
 * "Nothing here" shows the state of a partition, like a linearizable read of all its keys. So a partition is *covered* once
 * - a quorum holds the log as it was searched: an entry whose deletion is rolled back would return;
 * - a quorum has acknowledged a later frame: no other node was primary, and the marks of the search outlast this node;
 * - in a coherent region, clients know of all changes so far.
 *
 * One round serves all partitions, and only logs that are ahead of their members are looked at. A partition whose epoch
 * changes meanwhile is left out.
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
  /** Receives the covered partitions. `applied` is set once the search has changed something. */
  readonly outcome: Outcome
  /** Of the tags or values that it holds. They count towards the credit of its stream. */
  readonly bytes?: number
}

/** Something that one partition waits for. */
interface Wait {
  readonly served: ServedPartition
  isOver(): boolean
}

/** A peer that no quorum needs is awaited for so long, unless it has been silent for as long. Two heartbeats. */
const PEER_WAIT_MS = 500

export class Coverage {
  readonly #parts: CoverageParts
  readonly #request: SearchRequest
  readonly #ended: () => void
  readonly #searched: ServedPartitions
  readonly #found: readonly number[]
  readonly #waits: Wait[] = []
  /** Set once no partition is left to wait for. */
  #covered: ServedPartitions | undefined
  #round: ConfirmationRound | undefined
  readonly #waitsForCommit: boolean
  readonly #needsRound: boolean
  readonly #waitsForClients: boolean
  readonly #waitsForPeers: boolean

  /** @param found the partitions that have what was looked for */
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

  /** @returns undefined while a partition that is still served is not covered */
  #coveredBy(round: ConfirmationRound): ServedPartitions | undefined {
    const { samples } = this.#searched
    if (this.#request.durability !== 'one' && this.#needsRound) {
      for (const sample of samples)
        if (isServed(sample) && !this.#parts.reads.confirms(round, sample.replica)) return undefined
    }
    for (const wait of this.#waits) if (!wait.isOver() && isServed(wait.served)) return undefined
    return samples.every(isServed) ? this.#searched : this.#searched.filter(isServed)
  }

  /** A node that gets a mark after the call has returned would hide entries that are newer than the call. */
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

/** @param code if the search has changed nothing */
export function failSearch({ outcome }: SearchRequest, code: ErrorCode, why: string): void {
  outcome.fail(
    outcome.applied
      ? new CacheError('OUTCOME_UNKNOWN', `${why}; some entries may be invalidated: invalidate them again`)
      : new CacheError(code, why),
  )
}
