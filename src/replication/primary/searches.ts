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
 * Does a bounded amount of work in a partition. After `again` it is called once more, unless the partition has left this
 * node.
 * @param isLate the time of the search is over, and it has covered nothing yet
 * @throws CacheError: the search fails
 */
export type Visit = (replica: Replica, isLate: boolean) => 'none' | 'found' | 'again'

/**
 * Called once, before the visits, if there is a partition to search.
 * @returns the partitions to visit, in their order. The others count as searched, and have nothing
 */
export type Begin = (partitions: ServedPartitions) => readonly ServedPartition[]

interface Search {
  readonly request: SearchRequest
  readonly visit: Visit
  readonly begin: Begin | undefined
  /** Monotonic time at which it stops, if it has searched a partition by then. */
  stopMs: number
  /** Those that were served when it began. One that this node takes over later may have stamps above its mark. */
  partitions: ServedPartitions | undefined
  visits: readonly ServedPartition[]
  /** Position in `visits`. */
  next: number
  /** The visits before it that were refused. */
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
/** Work of a slice: one step for a visit without matches, WORK_STEPS for any other and for the end of a search. */
const SLICE_STEPS = 2048
const WORK_STEPS = 64
/** The searches behind one wait for so long at most. */
const RUN_MS_MAX = 200

export class Searches {
  readonly #parts: SearchesParts
  readonly #queue: Search[] = []
  /** Those that wait for other nodes. */
  readonly #waiting = new WaitingList<Coverage>()
  /** By the list in a request, if all its partitions were admitted. */
  readonly #admitted = new WeakMap<readonly AskedPartition[], ServedPartitions>()
  readonly #checksEpoch: boolean

  constructor(parts: SearchesParts) {
    this.#parts = parts
    this.#checksEpoch = keeps(parts.brokenRules, 'search-names-epoch')
  }

  /** The outcome is settled later, or before this returns. @throws CacheError OVERLOADED */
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
    // The other half of its time is for the waits.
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
    if (this.#queue.length === 1) this.#slice()
  }

  close(): void {
    for (const { request } of this.#queue.splice(0)) failSearch(request, 'UNAVAILABLE', 'the node stopped')
    for (const coverage of this.#waiting.toArray()) coverage.fail('UNAVAILABLE', 'the node stopped')
  }

  #slice(): void {
    const { clock, scheduler, selfFencing } = this.#parts
    const slice: Slice = { beganMs: clock.monotonicMs(), steps: 0, isOver: false }
    selfFencing.look(slice.beganMs)
    const ends: (() => void)[] = []
    while (this.#queue.length > 0 && !slice.isOver) {
      const end = this.#advance(this.#queue[0] as Search, slice)
      if (end === undefined) break
      ends.push(end)
      this.#queue.shift()
      if (this.#queue.length > 0) this.#spend(slice, WORK_STEPS)
    }
    if (this.#queue.length > 0) scheduler.nextTurn(() => this.#slice())
    // Last, because an answer may start the next request of its client.
    for (const end of ends) end()
  }

  #spend(slice: Slice, steps: number): void {
    slice.steps += steps
    if (steps === 1 && slice.steps % 8 !== 0) return
    slice.isOver = slice.steps >= SLICE_STEPS || this.#parts.clock.monotonicMs() >= slice.beganMs + SLICE_MS
  }

  /** @returns what ends the search; undefined if it needs another slice */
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
    const isCut = slice.beganMs >= search.stopMs && hasSearched(search)
    if (search.next < search.visits.length && !isCut) return undefined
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

/** Whether it has searched a partition, with a visit or without. */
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
