/**
 * Delivers the changes of watched entries to the application, by long-polling the log of each partition
 * (docs/guide/locks-messages-rate-limits.md, "Watching entries").
 *
 * Invariant: every committed change after the position at which the watch began is delivered once and in the order of
 * its partition, or a change of type `missed` stands in its place.
 *
 * At most one request per partition is in flight. No request is sent while the buffer of unread changes is full, so a
 * slow reader loses nothing that the nodes still have.
 */

import { type CacheError, toCacheError } from '../../kernel/errors.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import { type Backoff, backoffMs } from '../../kernel/timing/backoff.ts'
import { ChangeKind, SectionState } from '../../wire/watching.ts'
import type { Deadline } from '../calls/call.ts'
import { submitCall } from '../calls/call.ts'
import { DescribedCall } from '../calls/described-call.ts'
import type { ClientCore } from '../client-core.ts'
import { decodeCursor } from './cursor.ts'
import { PositionHistory, type PositionSnapshot, type WatchedLogs } from './position-history.ts'
import { describeWatch, type Section, type WatchedName } from './watch-call.ts'

/** The keys that match a glob pattern (`* ? [abc] \`). */
export interface KeyPattern {
  readonly pattern: string
}

/** A change of an entry. */
export type Change<V = unknown> = {
  /** Pass it as `from` to go on after this change. */
  readonly cursor: string
} & (
  | {
      readonly type: 'set'
      readonly key: string
      /** The new value, or undefined if it is larger than 64 KiB. Read it with `get` in that case. */
      readonly value: V | undefined
    }
  | { readonly type: 'delete' | 'expire' | 'evict'; readonly key: string }
  /** Changes are missing here, or the region was cleared: read again what you need. */
  | { readonly type: 'missed' }
)

/** Read the changes with `for await`; leaving the loop closes the watch. */
export interface Watch<V = unknown> extends AsyncIterable<Change<V>>, AsyncDisposable {
  /** Pass it as `from` to go on after the last change that was read. */
  readonly cursor: string
  /** Whether the watch was ended by `close`, by its signal, or by closing the client. */
  readonly closed: boolean
  close(): Promise<void>
}

/** Polling pauses when the unread changes reach this number or this size. */
const UNREAD_MAX = 1000
const UNREAD_BYTES_MAX = 16 * 1024 * 1024
/** How long a node may wait for a change before it answers. */
const LONG_POLL_MS = 1000
const RETRY: Backoff = { firstMs: 20, maxMs: 1000 }

interface UnreadChange {
  readonly change: Change
  readonly after: PositionSnapshot
  readonly bytes: number
}

type Reader = (result: IteratorResult<Change, undefined>) => void

export class OpenWatch implements Watch {
  readonly #keyOrPattern: WatchedName
  readonly #core: ClientCore
  /** Returns the logs to watch under the current topology. @throws CacheError UNKNOWN_REGION */
  readonly #currentLogs: () => WatchedLogs
  readonly #History: typeof PositionHistory
  /** It is replaced when the region or the cluster has been recreated. */
  #history: PositionHistory
  /** The partitions that have no request in flight. */
  #idlePartitions: number[]
  /** Maps the timer of each `#sleep` to its resolver, so that `close` can end the sleep early. */
  readonly #timers = new Map<Timer, () => void>()
  #unreadChanges: UnreadChange[] = []
  #unreadBytes = 0
  readonly #readers: Reader[] = []
  /** The positions after the last change that the application has read. */
  #readPositions: PositionSnapshot
  #consecutiveFailures = 0
  #hasStarted = false
  #closed = false
  #wasRefused = false
  /** Called when the watch ends. */
  onEnd: (() => void) | undefined
  /**
   * Called the first time that a node denies permission. Polling continues, so the watch resumes once it is allowed.
   */
  onPermissionDenied: (error: CacheError) => void = warnOfRefusal

  /**
   * @param from the cursor of an earlier watch. A partition for which it has no position reports a `missed` change.
   * @throws CacheError INVALID_ARGUMENT if it is not a cursor
   */
  constructor(
    keyOrPattern: WatchedName,
    core: ClientCore,
    currentLogs: () => WatchedLogs,
    from: unknown,
    History: typeof PositionHistory = PositionHistory,
  ) {
    this.#History = History
    this.#keyOrPattern = keyOrPattern
    this.#core = core
    this.#currentLogs = currentLogs
    const logs = currentLogs()
    this.#history = new History(logs, from === undefined ? undefined : decodeCursor(from, logs))
    this.#idlePartitions = this.#history.partitions()
    this.#readPositions = this.#history.snapshot()
  }

  get closed(): boolean {
    return this.#closed
  }

  get cursor(): string {
    const isBehind = this.#closed || this.#unreadChanges.length > 0
    return (isBehind ? this.#readPositions : this.#history.snapshot()).cursor
  }

  /** The positions after the last change that was read. They take far less memory than that change or its cursor. */
  get readPositions(): PositionSnapshot {
    return this.#readPositions
  }

  /** Resolves once each partition has answered. @throws CacheError when that was not possible in time */
  async begin(deadline: Deadline, signal: AbortSignal | undefined): Promise<void> {
    let remainingPartitions = this.#idlePartitions
    while (remainingPartitions.length > 0 && !this.#closed) {
      const groups = this.#groupByPrimary(remainingPartitions)
      const answers = await Promise.all(
        groups.map((group) => this.#requestChanges(group, 0, deadline, signal)),
      )
      const sections = answers.flat()
      this.#applySections(sections)
      remainingPartitions = [...movedPartitions(sections)]
      if (remainingPartitions.length > 0) await this.#sleep(RETRY.firstMs)
    }
    if (this.#unreadChanges.length === 0) this.#readPositions = this.#history.snapshot()
    this.#hasStarted = true
    this.#pollIdle()
  }

  close(): Promise<void> {
    if (this.#closed) return Promise.resolve()
    this.#closed = true
    this.#readPositions = this.#unreadChanges.length === 0 ? this.#history.snapshot() : this.#readPositions
    this.#unreadChanges = []
    for (const [timer, wake] of this.#timers) {
      timer.cancel()
      wake()
    }
    this.#timers.clear()
    this.onEnd?.()
    for (const reader of this.#readers.splice(0)) reader({ done: true, value: undefined })
    return Promise.resolve()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  [Symbol.asyncIterator](): AsyncIterator<Change, undefined> {
    return {
      next: () => this.#next(),
      return: async () => {
        await this.close()
        return { done: true, value: undefined }
      },
    }
  }

  #next(): Promise<IteratorResult<Change, undefined>> {
    if (this.#closed) return Promise.resolve({ done: true, value: undefined })
    const next = this.#unreadChanges.shift()
    if (next === undefined) return new Promise((resolve) => this.#readers.push(resolve))
    this.#readPositions = next.after
    this.#unreadBytes -= next.bytes
    this.#pollIdle()
    return Promise.resolve({ done: false, value: next.change })
  }

  /** Polls all partitions that have no request in flight, unless the buffer is full. */
  #pollIdle(): void {
    if (this.#closed || !this.#hasStarted || this.#idlePartitions.length === 0) return
    if (this.#unreadChanges.length >= UNREAD_MAX || this.#unreadBytes >= UNREAD_BYTES_MAX) return
    this.#restartIfRecreated()
    for (const group of this.#groupByPrimary(this.#idlePartitions.splice(0))) void this.#poll(group)
  }

  /** Starts over, with a `missed` change, if the region or the cluster has been recreated. */
  #restartIfRecreated(): void {
    try {
      const logs = this.#currentLogs()
      const { regionId, clusterId } = this.#history.logs
      if (logs.regionId === regionId && logs.clusterId === clusterId) return
      this.#history = new this.#History(logs, [])
      this.#idlePartitions = this.#history.partitions()
    } catch {
      // The region does not exist at present. The requests will fail and be retried.
    }
  }

  async #poll(group: readonly number[]): Promise<void> {
    const { clock, router } = this.#core
    const history = this.#history
    const begunMs = clock.nowMs()
    let toRetry: readonly number[]
    let pauseMs = 0
    try {
      const sections = await this.#requestChanges(group, LONG_POLL_MS, this.#core.deadline(undefined))
      // If the cluster was recreated, the answer is discarded, because the request held positions in the old cluster's
      // logs.
      if (router.topology.clusterId !== history.logs.clusterId) this.#restartIfRecreated()
      if (this.#closed || history !== this.#history) return this.#pollIdle()
      this.#consecutiveFailures = 0
      const moved = movedPartitions(sections)
      toRetry = group.filter((partition) => moved.has(partition))
      this.#addIdle(group.filter((partition) => !moved.has(partition)))
      this.#applySections(sections)
      if (toRetry.length > 0 || (sections.length === 0 && clock.nowMs() - begunMs < RETRY.firstMs))
        pauseMs = RETRY.firstMs
    } catch (error) {
      const failure = toCacheError(error)
      // CLOSED without a node means that this client was closed, which ends the watch.
      if (failure.code === 'CLOSED' && failure.node === undefined) await this.close()
      if (this.#closed || history !== this.#history) return
      if (failure.code === 'PERMISSION_DENIED' && !this.#wasRefused) {
        this.#wasRefused = true
        this.onPermissionDenied(failure)
      }
      toRetry = group
      pauseMs = backoffMs(RETRY, this.#consecutiveFailures++, this.#core.random)
    }
    if (pauseMs > 0) await this.#sleep(pauseMs)
    if (history === this.#history) this.#addIdle(toRetry)
    this.#pollIdle()
  }

  #addIdle(partitions: readonly number[]): void {
    this.#idlePartitions = this.#idlePartitions.concat(partitions)
  }

  #requestChanges(
    group: readonly number[],
    waitMs: number,
    { deadlineMs }: Deadline,
    signal?: AbortSignal,
  ): Promise<readonly Section[]> {
    const { values, clock } = this.#core
    // The node waits for at most half of the remaining time, so that an empty answer arrives before the deadline.
    const waitMsMax = Math.max(0, Math.min(waitMs, Math.floor((deadlineMs - clock.nowMs()) / 2)))
    const description = describeWatch(this.#keyOrPattern, group, this.#history, waitMsMax, values)
    return submitCall(this.#core, new DescribedCall({ deadlineMs, timeoutMs: 0 }, description), signal)
  }

  #groupByPrimary(partitions: readonly number[]): number[][] {
    return [...Map.groupBy(partitions, (partition) => this.#core.router.primaryOf(partition)).values()]
  }

  /** One `missed` change stands for all gaps of an answer, because each makes the application read its keys again. */
  #applySections(sections: readonly Section[]): void {
    const gaps = sections.filter(({ state }) => state === SectionState.gap)
    for (const { end } of gaps) this.#history.stepOverChange(end)
    if (gaps.length > 0) this.#addMissed()
    for (const section of sections) if (section.state === SectionState.known) this.#applyChanges(section)
  }

  #applyChanges({ changes, end }: Section): void {
    for (const { kind, key, value, valueBytes, isUnreadable, at } of changes) {
      this.#history.stepOverChange(at)
      const name = this.#keyOrPattern.key ?? key.slice(this.#keyOrPattern.region.prefix.length)
      const type = CHANGE_TYPES[kind]
      if (type === undefined || isUnreadable) this.#addMissed()
      else this.#addChange(type === 'set' ? { type, key: name, value } : { type, key: name }, valueBytes)
    }
    this.#history.step(end)
  }

  /** Adds a `missed` change. Consecutive unread ones are merged. */
  #addMissed(): void {
    if (this.#unreadChanges.at(-1)?.change.type === 'missed') this.#unreadChanges.pop()
    this.#addChange({ type: 'missed' }, 0)
  }

  #addChange(fields: ChangeWithoutCursor, bytes: number): void {
    if (this.#closed) return
    const after = this.#history.snapshot()
    const change = Object.defineProperty(fields, 'cursor', {
      enumerable: true,
      get: () => after.cursor,
    }) as Change
    const reader = this.#readers.shift()
    if (reader === undefined) {
      this.#unreadChanges.push({ change, after, bytes })
      this.#unreadBytes += bytes
      return
    }
    this.#readPositions = after
    reader({ done: false, value: change })
  }

  /** Waits for `ms`, or until the watch is closed. */
  #sleep(ms: number): Promise<void> {
    if (this.#closed) return Promise.resolve()
    return new Promise((resolve) => {
      const timer = this.#core.scheduler.after(ms, () => {
        this.#timers.delete(timer)
        resolve()
      })
      this.#timers.set(timer, resolve)
    })
  }
}

type ChangeWithoutCursor =
  | { readonly type: 'set'; readonly key: string; readonly value: unknown }
  | { readonly type: 'delete' | 'expire' | 'evict'; readonly key: string }
  | { readonly type: 'missed' }

const CHANGE_TYPES: Readonly<Record<number, 'set' | 'delete' | 'evict' | 'expire' | undefined>> = {
  [ChangeKind.set]: 'set',
  [ChangeKind.setLarge]: 'set',
  [ChangeKind.deleted]: 'delete',
  [ChangeKind.evicted]: 'evict',
  [ChangeKind.expired]: 'expire',
}

function warnOfRefusal({ message }: CacheError): void {
  process.emitWarning(`a watch reports no changes until its permission is back: ${message}`, {
    type: 'CacheWarning',
    code: 'RINGCACHE_WATCH_REFUSED',
  })
}

/** The partitions that belong to another node. */
function movedPartitions(sections: readonly Section[]): Set<number> {
  const moved = sections.filter(({ state }) => state === SectionState.elsewhere)
  return new Set(moved.map(({ end }) => end.partition))
}
