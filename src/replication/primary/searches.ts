/**
 * Runs searches: requests that visit many partitions of this node, for example to find keys or to invalidate tags
 * (docs/internals/replication.md, "Searches").
 *
 * - A search visits only partitions that this node serves under the epoch that the client has named (R121). It leaves
 *   the others out, and the client asks for them again. It fails only if it covers no partition.
 * - Searches run one at a time, in order of arrival. So a first attempt always ends before its retry begins (R121).
 * - Searches run in short slices, so that they do not block the event loop. A search that takes too long answers for
 *   the partitions that it has visited so far.
 */

import { CacheError, toCacheError } from '../../kernel/errors.ts'
import { keeps } from '../../kernel/rule-switch.ts'
import { WaitingList } from '../../kernel/waiting-list.ts'
import type { AskedPartition } from '../../wire/searches.ts'
import type { SelfFencing } from '../state/cluster/self-fencing.ts'
import type { Replica } from '../state/replicas/replica.ts'
import { Coverage, type CoverageParts, failSearch, type SearchRequest } from './coverage.ts'
import { isServed, type ServedPartition, ServedPartitions } from './served-partitions.ts'
import { requireWritable } from './write-admission.ts'

export interface SearchesParts extends CoverageParts {
  readonly selfFencing: SelfFencing
}

/**
 * Does a bounded amount of work in a partition. If it returns `again`, it is called once more, unless the partition has
 * left this node.
 * @param isLate whether the search has used up its time without finishing any partition
 * @throws CacheError, which fails the whole search
 */
export type Visit = (replica: Replica, isLate: boolean) => 'none' | 'found' | 'again'

/**
 * Called once, before the visits, if there is a partition to search.
 * @returns the partitions to visit, in order. The other partitions count as searched without a match
 */
export type Begin = (partitions: ServedPartitions) => readonly ServedPartition[]

interface Search {
  readonly request: SearchRequest
  readonly visit: Visit
  readonly begin: Begin | undefined
  /** The monotonic time at which the search stops early, provided that it has finished at least one partition. */
  stopMs: number
  /**
   * The partitions that this node served when the search began. A partition that it takes over later is not added,
   * because its entries may have write stamps above the invalidation stamp of this search.
   */
  partitions: ServedPartitions | undefined
  visits: readonly ServedPartition[]
  /** The index in `visits` of the next partition to visit. */
  next: number
  /** The partitions of `visits` that were skipped, because this node could no longer serve them. */
  readonly refused: ServedPartition[]
  readonly found: number[]
  /** Why the first partition was left out. */
  refusal: CacheError | undefined
}

/** The work of one event-loop turn, which short searches share. */
interface Slice {
  readonly beganMs: number
  steps: number
  isOver: boolean
}

const SEARCHES_MAX = 4096
const SLICE_MS = 2
/** The work limit of a slice. A visit without matches costs 1. Other visits and the end of a search cost WORK_STEPS. */
const SLICE_STEPS = 2048
const WORK_STEPS = 64
/** A search stops early after running for this time, so that it does not hold up the queue. */
const RUN_MS_MAX = 200

export class Searches {
  readonly #parts: SearchesParts
  readonly #queue: Search[] = []
  /** The searches that have finished their visits, and wait for acknowledgements. */
  readonly #waiting = new WaitingList<Coverage>()
  /** Caches the admitted partitions for each list that requests name, if the whole list was admitted. */
  readonly #admitted = new WeakMap<readonly AskedPartition[], ServedPartitions>()
  /** False only in tests that break the rule. */
  readonly #checksEpoch: boolean

  constructor(parts: SearchesParts) {
    this.#parts = parts
    this.#checksEpoch = keeps(parts.brokenRules, 'search-names-epoch')
  }

  /** Queues a search, which may be answered before this returns. @throws CacheError OVERLOADED if the queue is full */
  add(request: SearchRequest, visit: Visit, begin?: Begin): void {
    if (this.#queue.length + this.#waiting.size >= SEARCHES_MAX) {
      throw new CacheError(
        'OVERLOADED',
        `${SEARCHES_MAX} invalidations are under way at this node: try again`,
      )
    }
    const { outcome } = request
    outcome.applied = false
    outcome.wait(request.bytes)
    // The visits get half of the remaining time. The other half is left for the acknowledgements of other nodes.
    const stopMs = (this.#parts.clock.monotonicMs() + outcome.deadlineMs) / 2
    this.#queue.push({
      request,
      visit,
      begin,
      stopMs,
      partitions: undefined,
      visits: [],
      next: 0,
      refused: [],
      found: [],
      refusal: undefined,
    })
    if (this.#queue.length === 1) this.#runSlice()
  }

  close(): void {
    for (const { request } of this.#queue.splice(0)) failSearch(request, 'UNAVAILABLE', 'the node stopped')
    for (const coverage of this.#waiting.toArray()) coverage.fail('UNAVAILABLE', 'the node stopped')
  }

  #runSlice(): void {
    const { clock, scheduler, selfFencing } = this.#parts
    const slice: Slice = { beganMs: clock.monotonicMs(), steps: 0, isOver: false }
    selfFencing.refresh(slice.beganMs)
    const ends: (() => void)[] = []
    while (this.#queue.length > 0 && !slice.isOver) {
      const end = this.#advance(this.#queue[0] as Search, slice)
      if (end === undefined) break
      ends.push(end)
      this.#queue.shift()
      if (this.#queue.length > 0) this.#spend(slice, WORK_STEPS)
    }
    if (this.#queue.length > 0) scheduler.nextTurn(() => this.#runSlice())
    // The searches are answered last, because an answer may start the client's next request and so change the queue.
    for (const end of ends) end()
  }

  #spend(slice: Slice, steps: number): void {
    slice.steps += steps
    if (steps === 1 && slice.steps % 8 !== 0) return
    slice.isOver = slice.steps >= SLICE_STEPS || this.#parts.clock.monotonicMs() >= slice.beganMs + SLICE_MS
  }

  /** Continues a search. Returns the function that finishes it, or undefined if it needs another slice. */
  #advance(search: Search, slice: Slice): (() => void) | undefined {
    const { request } = search
    if (slice.beganMs >= request.outcome.deadlineMs)
      return () => failSearch(request, 'TIMEOUT', 'the search took too long')
    search.stopMs = Math.min(search.stopMs, slice.beganMs + RUN_MS_MAX)
    const isFirst = search.partitions === undefined
    search.partitions ??= this.#admitAll(search)
    const { partitions } = search
    try {
      if (isFirst && partitions.all.length > 0) search.visits = search.begin?.(partitions) ?? partitions.all
      this.#visitSome(search, isFirst, slice)
    } catch (error) {
      return () => request.outcome.fail(toCacheError(error))
    }
    const stopsEarly = slice.beganMs >= search.stopMs && hasSearched(search)
    if (search.next < search.visits.length && !stopsEarly) return undefined
    const { refusal, found } = search
    if (!hasSearched(search) && refusal !== undefined)
      return () => failSearch(request, refusal.code, refusal.message)
    const coverage: Coverage = new Coverage(this.#parts, request, searchedOf(search, partitions), found, () =>
      this.#waiting.delete(coverage),
    )
    this.#waiting.add(coverage)
    return () => coverage.await()
  }

  #visitSome(search: Search, areAdmitted: boolean, slice: Slice): void {
    while (search.next < search.visits.length && !slice.isOver) {
      const served = search.visits[search.next] as ServedPartition
      const isAdmitted = areAdmitted || this.#admits(search, served)
      const result = isAdmitted
        ? search.visit(served.replica, slice.beganMs >= search.stopMs && !hasSearched(search))
        : 'none'
      if (!isAdmitted) search.refused.push(served)
      if (result === 'found') search.found.push(served.partition)
      if (result !== 'again') search.next++
      this.#spend(slice, result === 'none' ? 1 : WORK_STEPS)
    }
  }

  #admitAll(search: Search): ServedPartitions {
    const { replicas } = this.#parts
    const asked = search.request.partitions
    const known = this.#admitted.get(asked)
    if (known?.samples.every((sample) => this.#admits(search, sample))) return known
    search.refusal = undefined
    const admitted: ServedPartition[] = []
    for (const one of asked) {
      const replica = replicas.get(one.partition)
      if (replica === undefined) {
        search.refusal ??= notServed(one)
        continue
      }
      const { partitionEpoch } = this.#checksEpoch ? one : replica
      const served = { partition: one.partition, partitionEpoch, replica }
      if (this.#admits(search, served)) admitted.push(served)
    }
    const partitions = new ServedPartitions(admitted, replicas)
    if (admitted.length === asked.length) this.#admitted.set(asked, partitions)
    return partitions
  }

  #admits(search: Search, served: ServedPartition): boolean {
    if (!isServed(served)) {
      search.refusal ??= notServed(served)
      return false
    }
    if (this.#parts.selfFencing.isIsolated) {
      search.refusal ??= new CacheError(
        'UNAVAILABLE',
        'this node has lost contact with the cluster: use another node',
      )
      return false
    }
    try {
      requireWritable(this.#parts, served.replica, search.request.region, search.request.durability)
      return true
    } catch (error) {
      search.refusal ??= toCacheError(error)
      return false
    }
  }
}

/** Whether the search has finished any partition, including those that needed no visit. */
function hasSearched({ partitions, visits, next, refused }: Search): boolean {
  return (partitions?.all.length ?? 0) > visits.length - next + refused.length
}

function searchedOf({ visits, next, refused }: Search, partitions: ServedPartitions): ServedPartitions {
  if (next === visits.length && refused.length === 0) return partitions
  const leftOut = new Set([...refused, ...visits.slice(next)])
  return partitions.filter((one) => !leftOut.has(one))
}

function notServed({ partition, partitionEpoch }: AskedPartition): CacheError {
  return new CacheError(
    'NOT_PRIMARY',
    `this node does not serve partition ${partition} under epoch ${partitionEpoch}`,
  )
}
