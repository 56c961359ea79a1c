/**
 * Manages the snapshots of a running node: loads the newest at the start, writes one per interval, in the node's time
 * slot (snapshot-slots.ts), and one at an orderly stop.
 *
 * ```
 * opening ─► loading ─► running ─► closed
 *    └────────────────────▲  (the store can't be opened: retried each interval)
 * ```
 * The node asks to join the cluster only in the state `running`, so loading never touches a replica that is in use. A
 * loaded partition is *unconfirmed* until the cluster uses it, by comparing it with the primary or restarting from it.
 *
 * A periodic snapshot is skipped if nothing has changed. It is also skipped while partitions are unconfirmed, because
 * it would lack them. A shutdown snapshot is written even then. That is safe, because a stop removes no older snapshot,
 * and a start takes each partition from the newest snapshot that has it.
 *
 * An error or a hanging disk fails only the current snapshot, and the node keeps serving. A repeated error is logged
 * once. start-limit.ts and last-snapshot.ts tell a hanging disk from a slow disk. A stop ends with an error if its
 * snapshot was not saved, or if the remaining cluster loses data (shutdown-handoff.ts).
 */

import type { NodeCalls } from '../../control/node-calls.ts'
import type { SnapshotOptions } from '../../control/node-options.ts'
import type { FullDataPlane } from '../../features/features.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import type { Random } from '../../kernel/random.ts'
import { type BrokenRules, isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import { within } from '../../kernel/timing/sleep.ts'
import type { WorkScheduler } from '../../kernel/timing/work-scheduler.ts'
import { CAN_WAIT, URGENT } from '../../kernel/timing/work-scheduler.ts'
import type { FamilyBuilder } from '../../observability/metric-families.ts'
import type { Observer } from '../../observability/observer.ts'
import type { Compression } from '../../snapshot/compression.ts'
import type { SkippedPartition, SnapshotManifest, SnapshotPosition } from '../../snapshot/manifest.ts'
import { SnapshotLibrary } from '../../snapshot/snapshot-library.ts'
import type { SnapshotStore } from '../../snapshot/snapshot-store.ts'
import type { NodeIndex, Topology } from '../../topology/topology.ts'
import type { LoadedPosition } from '../../wire/peers/control-frames.ts'
import type { NodeModule } from '../node-module.ts'
import { HandoffReceiver, OFFER_TOPIC } from './handoff-targets.ts'
import { STOP_TIMEOUT_MS, waitWhileProgressing } from './last-snapshot.ts'
import { ShutdownHandoff, type ShutdownHandoffPorts } from './shutdown-handoff.ts'
import { untilSlotMs } from './snapshot-slots.ts'
import { fingerprintOf, shutdownStateOf, snapshotSourceOf } from './snapshot-source.ts'
import { watchStartupDisk } from './start-limit.ts'
import { warmStart } from './warm-start.ts'

/** Where snapshots are stored, and how they are compressed. */
export interface SnapshotMedium {
  readonly compression: Compression
  /** Opens the store. @throws CacheError when another process uses it, or it can't be written */
  open(): Promise<SnapshotStore>
}

export interface NodeSnapshotsPorts extends ShutdownHandoffPorts {
  readonly work: WorkScheduler
  readonly medium: SnapshotMedium
  readonly nodeId: string
  readonly random: Random
  readonly observer: Observer
  readonly calls: Pick<NodeCalls, 'call' | 'serve'>
  readonly brokenRules?: BrokenRules | undefined
  plane(): FullDataPlane | undefined
  /** Announces the unconfirmed partitions once loading is complete, and again whenever their number changes. */
  loaded(partitions: readonly LoadedPosition[]): void
}

export interface SnapshotStatus {
  readonly state: 'opening' | 'loading' | 'running' | 'closed'
  /** When the last snapshot was finished, by this process or an earlier one. Undefined if there is no snapshot. */
  readonly lastMs: number | undefined
  /** The number of entries in the last snapshot. */
  readonly entries: number
  /** How long the last snapshot took to write. */
  readonly durationMs: number
  readonly storedBytes: number
  readonly isWriting: boolean
  /** Why the last attempt failed, or undefined if it succeeded. */
  readonly failure: string | undefined
}

/**
 * The time limits for opening and loading while other nodes serve. Their sum is less than the time after which the
 * cluster replaces an absent node.
 */
const OPEN_TIMEOUT_MS = 8000
const LOAD_TIMEOUT_MS = 20_000
/** The share of `snapshots.stopTimeout` that the handoff leaves for saving the last changes. */
const FINAL_SAVE_SHARE = 0.25
/**
 * The share of `snapshots.stopTimeout` for recording in the topology which partitions only this node's snapshot has. It
 * is taken out of `FINAL_SAVE_SHARE`.
 */
const RECORD_SHARE = 0.05
/** How long the last changes wait for the takeover, which needs this node's vote and would compete with them for its CPU. */
const TAKEOVER_WAIT_MS = 250
/** The shortest pause between the end of a snapshot and the start of the next. */
const PAUSE_MIN_MS = 500
/**
 * How often the time slot is recomputed, because nodes join and leave. It must exceed the 500 ms within which
 * `untilSlotMs` skips a slot.
 */
const SLOT_CHECK_MS = 5000
const CLOSE_TIMEOUT_MS = 1000
/** The maximum number of unusable snapshots that get an event each. The newest are reported. */
const UNUSABLE_MAX = 20
/** How often the node checks whether the number of unconfirmed partitions has changed. */
const ANNOUNCE_MS = 5000

export class NodeSnapshots implements NodeModule {
  readonly #options: SnapshotOptions
  readonly #ports: NodeSnapshotsPorts
  #library: SnapshotLibrary | undefined
  #opening: Promise<void> | undefined
  /** The loaded data was damaged: no snapshot may build on it. */
  #needsFullSnapshot = false
  #isPaused = false
  #state: SnapshotStatus['state'] = 'opening'
  #isStarted = false
  #isFounder = false
  #failure: string | undefined
  #lastManifest: SnapshotManifest | undefined
  /** A fingerprint of this process's last snapshot, used to skip a snapshot when nothing has changed. */
  #lastFingerprint = ''
  /** A partition that is missing from the last snapshot although the node holds it. */
  #skippedPartition: SkippedPartition | undefined
  #writing: Promise<boolean> | undefined
  /** Aborts pending work. */
  #abort = new AbortController()
  #timer: Timer | undefined
  #announceTimer: Timer | undefined
  #announcedCount = -1
  /** Counts the steps of all snapshots, and the accesses to the disk. */
  #progress = 0
  #savedUseChanges = 0
  /** The monotonic deadline of the shutdown snapshot. Undefined unless the node is stopping and saves a snapshot. */
  #stopDeadlineMs: number | undefined
  /** Whether the node has stopped accepting and acknowledging writes. */
  #isDrained = false
  #handoff: ShutdownHandoff | undefined

  constructor(options: SnapshotOptions, ports: NodeSnapshotsPorts) {
    this.#options = options
    this.#ports = ports
    const handoffReceiver = new HandoffReceiver()
    // The cast is safe, because only `HandoffTargets` makes this call.
    ports.calls.serve(OFFER_TOPIC, async (offer) => handoffReceiver.answer(offer, ports.plane()))
  }

  /** Whether loading has ended, so that the node may ask to join the cluster. */
  get isReady(): boolean {
    return this.#state !== 'opening' && this.#state !== 'loading'
  }

  get status(): SnapshotStatus {
    const { startedMs = 0, finishedMs, entries = 0, storedBytes = 0 } = this.#lastManifest ?? {}
    return {
      state: this.#state,
      lastMs: finishedMs,
      entries,
      // Both times come from a wall clock, which may have been set back in between.
      durationMs: Math.max(0, (finishedMs ?? 0) - startedMs),
      storedBytes,
      isWriting: this.#writing !== undefined,
      failure: this.#failure,
    }
  }

  metrics(families: FamilyBuilder): void {
    const { lastMs, durationMs, storedBytes, entries, isWriting, failure } = this.status
    families.set('ringcache_snapshot_last_failed', failure === undefined ? 0 : 1)
    families.set('ringcache_snapshot_writing', isWriting ? 1 : 0)
    if (lastMs === undefined) return
    families.set('ringcache_snapshot_last_timestamp_seconds', lastMs / 1000)
    families.set('ringcache_snapshot_last_duration_seconds', durationMs / 1000)
    families.set('ringcache_snapshot_last_bytes', storedBytes)
    families.set('ringcache_snapshot_last_entries', entries)
  }

  /** The first topology says what to load. A node that is already a member founded the cluster, and loads nothing. */
  onTopology(_: Topology, self: NodeIndex): void {
    if (this.#isStarted) return
    this.#isStarted = true
    this.#isFounder = self >= 0
    this.#openAndLoad(self >= 0).catch((error: unknown) => this.#recordFailure(error))
  }

  /**
   * Writes the shutdown snapshot while the node still serves.
   * @returns an error if the snapshot was not saved
   */
  async save(): Promise<CacheError | undefined> {
    const { onStop, stopTimeoutMs = STOP_TIMEOUT_MS } = this.#options
    // A node that founded the cluster serves while its store still opens. Any other node has no new data before the
    // state `running`.
    const hasData = this.#state === 'running' || (this.#state === 'opening' && this.#isFounder)
    if (!onStop || !hasData) return undefined
    this.#stopDeadlineMs = this.#ports.clock.monotonicMs() + stopTimeoutMs
    this.#timer?.cancel()
    const plane = this.#ports.plane()
    this.#handoff ??= plane && new ShutdownHandoff(plane, this.#ports)
    const error = await this.#writeShutdownSnapshot(this.#stopDeadlineMs, undefined)
    if (error !== undefined) this.#handoff?.onSnapshotFailed()
    return error
  }

  /**
   * Waits until the shutdown handoff is over. Call it after `save`, while the node still serves.
   * @returns an error if the cluster loses data when the node leaves
   */
  async handOver(): Promise<CacheError | undefined> {
    const { stopTimeoutMs = STOP_TIMEOUT_MS } = this.#options
    const handOverByMs = (this.#stopDeadlineMs ?? 0) - FINAL_SAVE_SHARE * stopTimeoutMs
    const reason = await this.#handoff?.complete(handOverByMs, handOverByMs + RECORD_SHARE * stopTimeoutMs)
    if (reason === undefined) return undefined
    this.#ports.log.error('the node stops although the cluster needs its data', { reason })
    return new CacheError('STORAGE_FAILED', reason)
  }

  /**
   * Saves the changes since a successful `save`. Call it once the node is drained, when only the logs of other
   * primaries still cause changes.
   * @param leave is called as soon as other nodes can take over, and resolves when they have
   * @returns an error if the changes were not saved
   */
  async saveRest(leave: () => Promise<void> = async () => {}): Promise<CacheError | undefined> {
    this.#isDrained = true
    if (this.#stopDeadlineMs === undefined) return undefined
    const { clock, scheduler } = this.#ports
    // The last snapshot needs all copies and logs, whatever roles the node loses (R167).
    this.#ports.plane()?.replicator.spares.retainAll()
    this.#ports.plane()?.features.savedLogs.rememberPrimaries()
    if (this.#handoff?.isPassedOn === true) {
      const waitMs = Math.min(TAKEOVER_WAIT_MS, Math.max(0, this.#stopDeadlineMs - clock.monotonicMs()) / 4)
      await within(scheduler, waitMs, leave(), () => {})
    }
    return this.#writeShutdownSnapshot(this.#stopDeadlineMs, () => void leave())
  }

  /** Resolves once another process may open the store, or after `CLOSE_TIMEOUT_MS` if the disk hangs. */
  async close(): Promise<void> {
    if (this.#state === 'closed') return
    this.#state = 'closed'
    this.#timer?.cancel()
    this.#announceTimer?.cancel()
    this.#handoff?.close()
    this.#abort.abort()
    if (this.#library !== undefined)
      await within(this.#ports.scheduler, CLOSE_TIMEOUT_MS, this.#library.close(), () => {})
  }

  async #openAndLoad(isMember: boolean): Promise<void> {
    const { signal } = this.#abort
    try {
      await this.#openWithinLimit()
      const plane = this.#ports.plane()
      if (!isMember && plane !== undefined && this.#library !== undefined) {
        this.#setState('loading')
        const { engine, replicator } = plane
        const { topology, memory } = plane
        const ports = { ...this.#ports, library: this.#library, engine, memory, spares: replicator.spares }
        const loadTimeout = this.#startDiskTimeout(LOAD_TIMEOUT_MS)
        const isIntact = await warmStart(topology, this.#ports.nodeId, ports, loadTimeout.signal).finally(
          loadTimeout.end,
        )
        this.#needsFullSnapshot = !isIntact
      }
    } catch (error) {
      // An abort is not a failure: the node is stopping, and the shutdown snapshot opens the store itself.
      if (!signal.aborted) this.#recordFailure(error)
    }
    this.#setState('running')
    if (this.#state !== 'running') return
    this.#announceLoaded()
    this.#scheduleNext()
  }

  #setState(state: SnapshotStatus['state']): void {
    if (this.#state !== 'closed') this.#state = state
  }

  /** Opens the store, with a time limit. */
  async #openWithinLimit(): Promise<void> {
    if (this.#library !== undefined) return
    this.#opening ??= this.#open().finally(() => {
      this.#opening = undefined
    })
    const { signal, end } = this.#startDiskTimeout(OPEN_TIMEOUT_MS)
    const timeout = new Promise((_, reject) =>
      signal.addEventListener('abort', () =>
        reject(new CacheError('STORAGE_FAILED', 'opening the snapshot store timed out: check its disk')),
      ),
    )
    await Promise.race([this.#opening, timeout]).finally(end)
  }

  /** The signal fires when the node must not wait for its disk any longer, or pending work is aborted. */
  #startDiskTimeout(limitMs: number): { readonly signal: AbortSignal; end(): void } {
    const timeout = new AbortController()
    const giveUp = (): void => timeout.abort()
    const timer = watchStartupDisk(limitMs, { ...this.#ports, progress: () => this.#progress }, giveUp)
    const { signal } = this.#abort
    signal.addEventListener('abort', giveUp)
    const end = (): void => {
      timer.cancel()
      signal.removeEventListener('abort', giveUp)
    }
    return { signal: timeout.signal, end }
  }

  async #open(): Promise<void> {
    const { medium } = this.#ports
    const store = withProgress(await medium.open(), () => void this.#progress++)
    try {
      this.#library = await SnapshotLibrary.open({ ...this.#ports, store, compression: medium.compression })
    } catch (error) {
      await store.close().catch(() => {})
      throw error
    }
    if (this.#state === 'closed') await this.#library.close().catch(() => {})
    this.#lastManifest = this.#library.list().at(-1)
    this.#reportUnusable(this.#library)
  }

  /** Reports unusable data that an earlier process left. */
  #reportUnusable(library: SnapshotLibrary): void {
    const { observer } = this.#ports
    const unfinished = library.unfinished()
    observer.count('ringcache_snapshots_unfinished_total', {}, unfinished.length)
    for (const id of unfinished.slice(-UNUSABLE_MAX)) {
      const message = `snapshot ${id} was never finished, or its end is damaged: it is removed`
      observer.raise('snapshot.unfinished', { message, subject: id, details: { snapshot: id } })
    }
    const unusable = library.unusable()
    observer.count('ringcache_snapshots_unusable_total', {}, unusable.length)
    for (const { id, error } of unusable.slice(-UNUSABLE_MAX)) {
      const { code, message } = error
      observer.raise('snapshot.unusable', { message, subject: id, details: { snapshot: id, code } })
    }
  }

  /**
   * Schedules the next snapshot.
   * @param latestMs the monotonic time by which it starts, even outside the node's time slot
   */
  #scheduleNext(latestMs: number = Number.POSITIVE_INFINITY): void {
    if (this.#state !== 'running' || this.#stopDeadlineMs !== undefined) return
    const { clock, scheduler } = this.#ports
    const { intervalMs, bytesPerSecond } = this.#options
    const waitMs = Math.min(this.#untilSlotMs(), Math.max(PAUSE_MIN_MS, latestMs - clock.monotonicMs()))
    this.#timer?.cancel()
    if (waitMs > 2 * SLOT_CHECK_MS) {
      this.#timer = scheduler.after(SLOT_CHECK_MS, () => this.#scheduleNext(latestMs))
      return
    }
    this.#timer = scheduler.after(waitMs, () => {
      const begunMs = clock.monotonicMs()
      // `#write` reports its own errors. If it took longer than an interval, the next one starts at once.
      void this.#write(bytesPerSecond).then(() => this.#scheduleNext(begunMs + intervalMs))
    })
  }

  #untilSlotMs(): number {
    const { clock, nodeId, plane } = this.#ports
    const nodes = plane()?.topology.nodes.filter(({ state }) => state !== 'gone') ?? []
    const nodeIndex = nodes.findIndex((node) => node.nodeId === nodeId)
    const { intervalMs } = this.#options
    return untilSlotMs({ intervalMs, wallMs: clock.wallMs(), nodeIndex, nodeCount: nodes.length })
  }

  #announceLoaded(): void {
    const loaded = unconfirmedPartitions(this.#ports.plane())
    if (loaded.length !== this.#announcedCount) {
      this.#announcedCount = loaded.length
      this.#ports.loaded(loaded)
    }
    if (this.#announcedCount > 0)
      this.#announceTimer = this.#ports.scheduler.after(ANNOUNCE_MS, () => this.#announceLoaded())
  }

  /** Aborts the running snapshot, so that another can start. */
  async #cancel(): Promise<void> {
    this.#abort.abort()
    await this.#writing
    this.#abort = new AbortController()
  }

  /** Aborts any running snapshot, and writes a shutdown snapshot without a rate limit. */
  async #writeShutdownSnapshot(
    untilMs: number,
    leave: (() => void) | undefined,
  ): Promise<CacheError | undefined> {
    const { log } = this.#ports
    let hasGivenUp = false
    const work = this.#cancel().then(() => !hasGivenUp && this.#write(0, true))
    const waitResult = await waitWhileProgressing(work, untilMs, {
      ...this.#ports,
      progress: () => this.#progress,
      canOthersServe: () => this.#handoff?.isPassedOn === true,
      leave,
    })
    const isWritten = waitResult === 'ended' && (await work)
    // Only the final snapshot must be complete, because it includes any partition that the previous one left out.
    const missingData = isWritten && this.#isDrained ? this.#missingData() : undefined
    if (isWritten && missingData === undefined) return undefined
    hasGivenUp = true
    this.#abort.abort()
    const reason = {
      ended: missingData ?? this.#failure ?? 'it was aborted',
      stalled: 'it made no progress: check the disk',
      late: 'it took too long: raise snapshots.stopTimeout',
    }[waitResult]
    const summary = this.#isDrained
      ? 'the last changes were not saved'
      : 'the shutdown snapshot was not saved'
    log.error(summary, { reason })
    return new CacheError('STORAGE_FAILED', `${summary}: ${reason}`)
  }

  /** Describes the data that is missing from the final snapshot, if any. */
  #missingData(): string | undefined {
    if (this.#skippedPartition)
      return `partition ${this.#skippedPartition.partition} is missing: ${this.#skippedPartition.reason}`
    return this.#ports.plane()?.features.savedLogs.lossWarning
  }

  /**
   * Writes a snapshot, or joins the write that is running. Never rejects.
   * @param isShutdown whether this is a shutdown snapshot, which skips the cleanup of older snapshots
   * @returns whether the node's data is on the disk
   */
  #write(bytesPerSecond: number, isShutdown = false): Promise<boolean> {
    const { signal } = this.#abort
    this.#writing ??= this.#create(bytesPerSecond, isShutdown, signal)
      .catch((error: unknown) => {
        if (!signal.aborted) this.#recordFailure(error)
        return false
      })
      .finally(() => {
        this.#writing = undefined
      })
    return this.#writing
  }

  async #create(bytesPerSecond: number, isShutdown: boolean, signal: AbortSignal): Promise<boolean> {
    const { nodeId, log, clock } = this.#ports
    const plane = this.#ports.plane()
    await this.#openWithinLimit()
    const library = this.#library
    if (library === undefined || plane === undefined || (!isShutdown && this.#mustPause(plane))) return false
    if (!isShutdown) await library.tidy()
    const invalidationStamps = isRuleEnabled(this.#ports.brokenRules, 'snapshot-has-marks')
      ? plane.engine.invalidationStamps
      : undefined
    const stop = (partition: number): SnapshotPosition['stop'] => shutdownStateOf(plane, partition)
    const source = {
      ...snapshotSourceOf(plane, isShutdown),
      invalidationStamps,
      savesUses: true,
      ...(this.#isDrained && { stop }),
    }
    const fingerprint = fingerprintOf(source)
    const useChanges = plane.engine.uses.changes
    // Reads alone cause a snapshot only at a stop. The last one is always written, because it marks the stop as orderly.
    const isDue = this.#isDrained || (isShutdown && useChanges !== this.#savedUseChanges)
    if ((fingerprint === this.#lastFingerprint && !isDue) || fingerprint === '') return this.#recordSuccess()
    const begunMs = clock.monotonicMs()
    const { clusterId } = plane
    const kind = this.#needsFullSnapshot ? 'full' : 'incremental'
    const onProgress = (): void => void this.#progress++
    const urgency = isShutdown ? URGENT : CAN_WAIT
    const options = {
      clusterId,
      node: nodeId,
      source,
      kind,
      urgency,
      bytesPerSecond,
      signal,
      onProgress,
    } as const
    const manifest = await library.create(options)
    this.#lastManifest = manifest
    this.#savedUseChanges = useChanges
    this.#needsFullSnapshot = false
    this.#lastFingerprint = manifest.skipped.length === 0 ? fingerprint : ''
    const { id, entries, writtenEntries, storedBytes } = manifest
    const ms = Math.round(clock.monotonicMs() - begunMs)
    log.info('snapshot', { id, kind: manifest.kind, entries, writtenEntries, storedBytes, ms })
    this.#ports.observer.count('ringcache_snapshots_total', { result: 'done' })
    if (!isShutdown) await library.prune({ keep: countToKeep(library.list(), this.#options.keepFulls) })
    this.#skippedPartition = manifest.skipped.find(
      ({ partition }) => source.position(partition) !== undefined,
    )
    return this.#recordSuccess()
  }

  /**
   * Whether snapshots must pause. A new snapshot would lack the loaded data that is not confirmed yet, and would in
   * time replace the snapshot that has it.
   */
  #mustPause(plane: FullDataPlane): boolean {
    const partitions = unconfirmedPartitions(plane).length
    const isPaused = partitions > 0
    if (isPaused && !this.#isPaused)
      this.#ports.log.info('snapshots are paused until the loaded partitions are confirmed', { partitions })
    this.#isPaused = isPaused
    return isPaused
  }

  #recordSuccess(): true {
    const { log, observer } = this.#ports
    if (this.#failure !== undefined) {
      log.info('snapshots succeed again')
      observer.settle('snapshot.failed')
      observer.raise('snapshot.recovered', { message: 'snapshots succeed again' })
    }
    this.#failure = undefined
    return true
  }

  #recordFailure(error: unknown): void {
    const { code, message } = toCacheError(error)
    if (this.#state === 'closed') return
    const { observer } = this.#ports
    observer.count('ringcache_snapshots_total', { result: 'failed' })
    observer.raise('snapshot.failed', { message, details: { code } })
    if (this.#failure === message) return
    this.#failure = message
    this.#ports.log.warn('no snapshot can be made; the node serves on', { code, reason: message })
  }
}

/** The loaded partitions that nothing has touched since. */
function unconfirmedPartitions(plane: FullDataPlane | undefined): LoadedPosition[] {
  return [...(plane?.replicator.spares.complete ?? [])].flatMap(([partition, { epoch, sequence, source }]) =>
    source === 'snapshot' ? [{ partition, epoch, sequence }] : [],
  )
}

/** Number of newest snapshots that contain `fulls` full ones and the increments that build on them. */
function countToKeep(snapshots: readonly SnapshotManifest[], fulls: number): number {
  let kept = 0
  for (const { kind } of snapshots.toReversed()) {
    kept++
    if (kind === 'full' && --fulls <= 0) break
  }
  return Math.max(1, kept)
}

/**
 * Wraps the store so that it calls `onProgress` after each access. These calls distinguish a slow disk from a disk that
 * hangs.
 */
function withProgress(store: SnapshotStore, onProgress: () => void): SnapshotStore {
  return {
    get: (key) => store.get(key).finally(onProgress),
    firstKey: (from, to) => store.firstKey(from, to).finally(onProgress),
    async *read(from, to) {
      for await (const entry of store.read(from, to)) {
        onProgress()
        yield entry
      }
    },
    write: (changes, options) => store.write(changes, options).finally(onProgress),
    checkRoom: () => store.checkRoom(),
    clear: (from, to) => store.clear(from, to).finally(onProgress),
    compact: (from, to) => store.compact(from, to).finally(onProgress),
    close: () => store.close(),
  }
}
