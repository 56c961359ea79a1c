/**
 * Runs searches: requests that visit many partitions of this node, for example to find keys or to invalidate tags
 * (docs/internals/features/tags.md, "Searches").
 *
 * - A search visits only partitions that this node serves under the epoch that the client has named (R121). It leaves
 *   the others out, and the client asks for them again. It fails only if it covers no partition.
 * - Searches run one at a time, in order of arrival. So a first attempt always ends before its retry begins (R121).
 * - Searches run in short slices, so that they do not block the event loop. A search that takes too long answers for
 *   the partitions that it has visited so far.
 */

import { CacheError, toCacheError } from '../../kernel/errors.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import { StreamSlice } from '../../kernel/timing/stream-slice.ts'
import { STEP_MS_MIN } from '../../kernel/timing/work-scheduler.ts'
import { WaitingList } from '../../kernel/waiting-list.ts'
import { requireWritable } from '../../replication/primary/write-admission.ts'
import type { SelfFencing } from '../../replication/state/cluster/self-fencing.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import type { AskedPartition } from '../../wire/searches.ts'
import { Coverage, type CoverageParts, failSearch, type SearchRequest } from './coverage.ts'
import { isServed, type ServedPartition, ServedPartitions } from './served-partitions.ts'

export interface SearchesParts extends CoverageParts {
  readonly selfFencing: SelfFencing
}

/**
 * Does a bounded amount of a search's work in one partition. After the result `again`, the function is called once
 * more, unless the partition has left this node.
 * @param isLate whether the search has used up its time without finishing any partition
 * @throws CacheError, which fails the whole search
 */
export type Visit = (replica: Replica, isLate: boolean) => 'none' | 'found' | 'again'

/**
 * Called once, before the visits, if there is a partition to search.
 * @returns the partitions to visit, in order. The other partitions count as searched without a match
 */
export type SelectPartitions = (partitions: ServedPartitions) => readonly ServedPartition[]

interface Search {
  readonly request: SearchRequest
  readonly visit: Visit
  readonly begin: SelectPartitions | undefined
  /** The monotonic time at which the search stops early, provided that it has finished at least one partition. */
  stopMs: number
  /**
   * The partitions that this node served when the search began. Partitions that it takes over later are not added,
   * because their entries may have later logical timestamps than this search's tag invalidation.
   */
  partitions: ServedPartitions | undefined
  partitionsToVisit: readonly ServedPartition[]
  /** The index in `partitionsToVisit` of the next partition to visit. */
  nextIndex: number
  /** The partitions of `partitionsToVisit` that were skipped, because this node could no longer serve them. */
  readonly skippedPartitions: ServedPartition[]
  readonly matchedPartitions: number[]
  /** Why the first partition was left out. */
  firstSkipError: CacheError | undefined
}

const SEARCHES_MAX = 4096
/** The clock is read after this many visits without a match, and after each other step. */
const VISITS_PER_CHECK = 8
/** A search stops early after running for this time, so that it does not hold up the queue. */
const RUN_MS_MAX = 200

export class Searches {
  readonly #parts: SearchesParts
  readonly #slice: StreamSlice
  readonly #queue: Search[] = []
  /** The searches that have finished their visits, and wait for acknowledgements. */
  readonly #pendingAnswers = new WaitingList<Coverage>()
  /** Maps a request's list of partitions to the result of `#admitAll`, if this node could serve all of them. */
  readonly #admissionCache = new WeakMap<readonly AskedPartition[], ServedPartitions>()
  /** False only in tests that break the rule that a partition must have the epoch which the client named. */
  readonly #checksEpoch: boolean

  constructor(parts: SearchesParts) {
    this.#parts = parts
    this.#slice = new StreamSlice(parts.work, 'invalidation', () => this.#runSlice())
    this.#checksEpoch = isRuleEnabled(parts.brokenRules, 'search-names-epoch')
  }

  /** Queues a search, which may be answered before this returns. @throws CacheError OVERLOADED if the queue is full */
  add(request: SearchRequest, visit: Visit, begin?: SelectPartitions): void {
    if (this.#queue.length + this.#pendingAnswers.size >= SEARCHES_MAX) {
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
      partitionsToVisit: [],
      nextIndex: 0,
      skippedPartitions: [],
      matchedPartitions: [],
      firstSkipError: undefined,
    })
    if (this.#queue.length === 1) this.#runSlice()
  }

  close(): void {
    for (const { request } of this.#queue.splice(0)) failSearch(request, 'UNAVAILABLE', 'the node stopped')
    for (const coverage of this.#pendingAnswers.toArray()) coverage.fail('UNAVAILABLE', 'the node stopped')
  }

  #runSlice(): void {
    const { clock, selfFencing } = this.#parts
    const nowMs = clock.monotonicMs()
    selfFencing.refresh(nowMs)
    this.#slice.begin(nowMs)
    const finishers: (() => void)[] = []
    while (this.#queue.length > 0 && !this.#slice.isOver) {
      const finish = this.#advance(this.#queue[0] as Search, nowMs)
      if (finish === undefined) break
      finishers.push(finish)
      this.#queue.shift()
      if (this.#queue.length > 0) this.#slice.check(STEP_MS_MIN)
    }
    // The searches are answered last, because an answer may start the client's next request and so change the queue.
    for (const finish of finishers) finish()
  }

  /** Continues a search. Returns the function that finishes it, or undefined if it needs another slice. */
  #advance(search: Search, nowMs: number): (() => void) | undefined {
    const { request } = search
    if (nowMs >= request.outcome.deadlineMs)
      return () => failSearch(request, 'TIMEOUT', 'the search took too long')
    search.stopMs = Math.min(search.stopMs, nowMs + RUN_MS_MAX)
    const isFirstSlice = search.partitions === undefined
    search.partitions ??= this.#admitAll(search)
    const { partitions } = search
    try {
      if (isFirstSlice && partitions.all.length > 0)
        search.partitionsToVisit = search.begin?.(partitions) ?? partitions.all
      this.#visitSome(search, isFirstSlice, nowMs)
    } catch (error) {
      return () => request.outcome.fail(toCacheError(error))
    }
    const stopsEarly = nowMs >= search.stopMs && hasFinishedAnyPartition(search)
    if (search.nextIndex < search.partitionsToVisit.length && !stopsEarly) return undefined
    const { firstSkipError, matchedPartitions } = search
    if (!hasFinishedAnyPartition(search) && firstSkipError !== undefined)
      return () => failSearch(request, firstSkipError.code, firstSkipError.message)
    const coverage: Coverage = new Coverage(
      this.#parts,
      request,
      finishedPartitions(search, partitions),
      matchedPartitions,
      () => this.#pendingAnswers.delete(coverage),
    )
    this.#pendingAnswers.add(coverage)
    return () => coverage.answerWhenCovered()
  }

  #visitSome(search: Search, skipsAdmission: boolean, nowMs: number): void {
    while (search.nextIndex < search.partitionsToVisit.length && !this.#slice.isOver) {
      const served = search.partitionsToVisit[search.nextIndex] as ServedPartition
      const isAdmitted = skipsAdmission || this.#admits(search, served)
      const result = isAdmitted
        ? search.visit(served.replica, nowMs >= search.stopMs && !hasFinishedAnyPartition(search))
        : 'none'
      if (!isAdmitted) search.skippedPartitions.push(served)
      if (result === 'found') search.matchedPartitions.push(served.partition)
      if (result !== 'again') search.nextIndex++
      if (result !== 'none' || search.nextIndex % VISITS_PER_CHECK === 0) this.#slice.check(STEP_MS_MIN)
    }
  }

  #admitAll(search: Search): ServedPartitions {
    const { replicas } = this.#parts
    const requestedPartitions = search.request.partitions
    const cachedPartitions = this.#admissionCache.get(requestedPartitions)
    if (cachedPartitions?.samples.every((sample) => this.#admits(search, sample))) return cachedPartitions
    search.firstSkipError = undefined
    const admitted: ServedPartition[] = []
    for (const candidate of requestedPartitions) {
      const replica = replicas.get(candidate.partition)
      if (replica === undefined) {
        search.firstSkipError ??= notServedError(candidate)
        continue
      }
      const { partitionEpoch } = this.#checksEpoch ? candidate : replica
      const served = { partition: candidate.partition, partitionEpoch, replica }
      if (this.#admits(search, served)) admitted.push(served)
    }
    const partitions = new ServedPartitions(admitted, replicas)
    if (admitted.length === requestedPartitions.length)
      this.#admissionCache.set(requestedPartitions, partitions)
    return partitions
  }

  #admits(search: Search, served: ServedPartition): boolean {
    if (!isServed(served)) {
      search.firstSkipError ??= notServedError(served)
      return false
    }
    if (this.#parts.selfFencing.isIsolated) {
      search.firstSkipError ??= new CacheError(
        'UNAVAILABLE',
        'this node has lost contact with the cluster: use another node',
      )
      return false
    }
    try {
      // A search only finds or removes entries, so the region's `minInSync` does not apply.
      requireWritable(this.#parts, served.replica, search.request.durability)
      return true
    } catch (error) {
      search.firstSkipError ??= toCacheError(error)
      return false
    }
  }
}

/** Whether the search has finished any partition, including those that needed no visit. */
function hasFinishedAnyPartition({
  partitions,
  partitionsToVisit,
  nextIndex,
  skippedPartitions,
}: Search): boolean {
  return (partitions?.all.length ?? 0) > partitionsToVisit.length - nextIndex + skippedPartitions.length
}

function finishedPartitions(
  { partitionsToVisit, nextIndex, skippedPartitions }: Search,
  partitions: ServedPartitions,
): ServedPartitions {
  if (nextIndex === partitionsToVisit.length && skippedPartitions.length === 0) return partitions
  const leftOut = new Set([...skippedPartitions, ...partitionsToVisit.slice(nextIndex)])
  return partitions.filter((candidate) => !leftOut.has(candidate))
}

function notServedError({ partition, partitionEpoch }: AskedPartition): CacheError {
  return new CacheError(
    'NOT_PRIMARY',
    `this node does not serve partition ${partition} under epoch ${partitionEpoch}`,
  )
}
