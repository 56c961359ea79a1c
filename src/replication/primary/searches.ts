/**
 * Runs requests that look through many partitions of this node: for the entries of tags, or for keys
 * (docs/internals/replication.md, "Searches").
 *
 * - A search visits only partitions that this node serves, under the epoch that the client has named (R121). It leaves the
 *   others out, and the client asks for them again. It fails only if it covers none.
 * - Searches run one after the other, in the order of their arrival. So one that its client has repeated is over before
 *   the repetition begins (R121).
 * - They run in slices. One that takes long answers for the partitions that it has visited.
 */

import { CacheError, toCacheError } from '../../kernel/errors.ts'
import { keeps } from '../../kernel/rule-switch.ts'
import type { AskedPartition } from '../../wire/searches.ts'
import type { Quarantine } from '../state/cluster/quarantine.ts'
import type { Replica } from '../state/replicas/replica.ts'
import { Coverage, type CoverageParts, type SearchRequest } from './coverage.ts'
import { requireWritable } from './write-admission.ts'

export interface SearchesParts extends CoverageParts {
  readonly quarantine: Quarantine
}

/**
 * Does a bounded amount of work in a partition. After `again` it is called once more, unless the partition has left this
 * node.
 * @param isLate the time of the search is over, and it has covered nothing yet
 * @throws CacheError: the search fails
 */
export type Visit = (replica: Replica, isLate: boolean) => 'none' | 'found' | 'again'

interface Search {
  readonly request: SearchRequest
  readonly visit: Visit
  readonly coverage: Coverage
  /** Monotonic time at which it stops, if it has visited a partition by then. */
  stopMs: number
  /** Those that were served when it began. One that this node takes over later may have stamps above its mark. */
  partitions: readonly AskedPartition[] | undefined
  /** Position in `partitions`. */
  next: number
  /** Why the first partition was left out. */
  refusal: CacheError | undefined
}

const SEARCHES_MAX = 4096
const SLICE_MS = 2
/** Work of a slice: one step for a partition without matches, WORK_STEPS for any other visit. */
const SLICE_STEPS = 2048
const WORK_STEPS = 64
/** The searches behind one wait for so long at most. */
const RUN_MS_MAX = 200

export class Searches {
  readonly #parts: SearchesParts
  readonly #queue: Search[] = []
  /** Those that wait for other nodes. */
  readonly #waiting = new Set<Coverage>()
  readonly #checksEpoch: boolean

  constructor(parts: SearchesParts) {
    this.#parts = parts
    this.#checksEpoch = keeps(parts.brokenRules, 'search-names-epoch')
  }

  /** The outcome is settled later, or before this returns. @throws CacheError OVERLOADED */
  add(request: SearchRequest, visit: Visit): void {
    if (this.#queue.length + this.#waiting.size >= SEARCHES_MAX) {
      throw new CacheError(
        'OVERLOADED',
        `${SEARCHES_MAX} invalidations are under way at this node: try again`,
      )
    }
    const { outcome } = request
    outcome.applied = false
    outcome.wait()
    const coverage: Coverage = new Coverage(this.#parts, request, () => this.#waiting.delete(coverage))
    // The other half of its time is for the waits.
    const stopMs = (this.#parts.clock.monotonicMs() + outcome.deadlineMs) / 2
    this.#queue.push({ request, visit, coverage, stopMs, partitions: undefined, next: 0, refusal: undefined })
    if (this.#queue.length === 1) this.#slice()
  }

  close(): void {
    for (const coverage of [...this.#queue.splice(0).map((search) => search.coverage), ...this.#waiting])
      coverage.fail('UNAVAILABLE', 'the node stopped')
  }

  #slice(): void {
    const { clock, scheduler, quarantine } = this.#parts
    const [search] = this.#queue
    if (search === undefined) return
    const nowMs = clock.monotonicMs()
    search.stopMs = Math.min(search.stopMs, nowMs + RUN_MS_MAX)
    quarantine.look()
    const end = this.#advance(search, nowMs)
    if (end !== undefined) this.#queue.shift()
    if (this.#queue.length > 0) scheduler.nextTurn(() => this.#slice())
    // Last, because an answer may start the next request of its client.
    end?.()
  }

  /** @returns what ends the search; undefined if it needs another slice */
  #advance(search: Search, nowMs: number): (() => void) | undefined {
    const { coverage, request } = search
    if (nowMs >= request.outcome.deadlineMs) return () => coverage.fail('TIMEOUT', 'the search took too long')
    const isFirst = search.partitions === undefined
    search.partitions ??= request.partitions.filter((asked) => this.#admit(search, asked) !== undefined)
    try {
      this.#visitSome(search, search.partitions, isFirst, nowMs)
    } catch (error) {
      return () => request.outcome.fail(toCacheError(error))
    }
    const isCut = nowMs >= search.stopMs && !coverage.isEmpty
    if (search.next < search.partitions.length && !isCut) return undefined
    const { refusal } = search
    if (coverage.isEmpty && refusal !== undefined) return () => coverage.fail(refusal.code, refusal.message)
    this.#waiting.add(coverage)
    return () => coverage.await()
  }

  #visitSome(
    search: Search,
    partitions: readonly AskedPartition[],
    areAdmitted: boolean,
    beganMs: number,
  ): void {
    const endMs = beganMs + SLICE_MS
    for (let steps = 1; steps <= SLICE_STEPS && search.next < partitions.length; steps++) {
      const asked = partitions[search.next] as AskedPartition
      const replica = areAdmitted ? this.#parts.replicas.get(asked.partition) : this.#admit(search, asked)
      const result =
        replica === undefined
          ? 'none'
          : search.visit(replica, beganMs >= search.stopMs && search.coverage.isEmpty)
      if (result !== 'again') {
        if (replica !== undefined) search.coverage.add(replica, result === 'found')
        search.next++
      }
      if (result !== 'none') steps += WORK_STEPS
      if ((result !== 'none' || steps % 8 === 0) && this.#parts.clock.monotonicMs() >= endMs) return
    }
  }

  #admit(search: Search, { partition, partitionEpoch }: AskedPartition): Replica | undefined {
    const replica = this.#parts.replicas.get(partition)
    if (replica?.role !== 'primary' || (replica.partitionEpoch !== partitionEpoch && this.#checksEpoch)) {
      search.refusal ??= new CacheError(
        'NOT_PRIMARY',
        `this node does not serve partition ${partition} under epoch ${partitionEpoch}`,
      )
      return undefined
    }
    if (this.#parts.quarantine.isOutOfTouch) {
      search.refusal ??= new CacheError(
        'UNAVAILABLE',
        'this node has lost contact with the cluster: use another node',
      )
      return undefined
    }
    try {
      requireWritable(this.#parts, replica, search.request.region, search.request.durability)
      return replica
    } catch (error) {
      search.refusal ??= toCacheError(error)
      return undefined
    }
  }
}
