/**
 * Runs backup operations on this node: create, list, verify, restore and delete. Each operation is called a run. The
 * caller polls the run's progress, and can start again on another node if this node stops. A `place` is the location of
 * the backups: a directory or an S3 bucket.
 */

import { deleteBackup, listBackups, pruneBackups } from '../../backup/backup-catalog.ts'
import type { BackupManifest } from '../../backup/backup-manifest.ts'
import { BackupReader, readManifest } from '../../backup/backup-reader.ts'
import { BackupRun } from '../../backup/backup-run.ts'
import type {
  BackupListing,
  BackupProgress,
  BackupRetention,
  BackupSpec,
  ClusterBackups,
  RunOptions,
} from '../../backup/cluster-backups.ts'
import type { PartsPort } from '../../backup/part-workers.ts'
import {
  type RestoreProgress,
  type RestoreReport,
  RestoreRun,
  type RestoreSpec,
  type RestoreTarget,
} from '../../backup/restore-run.ts'
import { type Verification, VerifyRun } from '../../backup/verify-run.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError, type ErrorCode, invalidArgument, toCacheError } from '../../kernel/errors.ts'
import type { Log } from '../../kernel/log.ts'
import { type Random, randomHex } from '../../kernel/random.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import type { WorkScheduler } from '../../kernel/timing/work-scheduler.ts'
import type { Observer } from '../../observability/observer.ts'
import type { BackupStore } from '../../snapshot/backup-store.ts'
import type { Compression } from '../../snapshot/compression.ts'
import { Pace } from '../../snapshot/pace.ts'
import type { Topology } from '../../topology/topology.ts'
import type * as api from '../../wire/services/admin.ts'

export interface BackupControlPorts {
  readonly compression: Compression
  /** Opens a backup location. An empty `place` means the configured one. @throws CacheError if it cannot be used */
  open(place: string, signal: AbortSignal | undefined): Promise<BackupStore>
  /** The default write rate of backups. The value 0 means no limit. */
  readonly bytesPerSecond: number
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly work: WorkScheduler
  readonly random: Random
  readonly log: Log
  readonly observer: Observer
  /** Asks each node to write the partitions that it leads into the backup. */
  readonly parts: PartsPort
  readonly target: RestoreTarget
  /** @throws CacheError NOT_READY while the node knows no topology */
  topology(): Topology
  /** When a majority of the voters last confirmed the topology. */
  confirmedMs(): number
}

/** Invalid requests and cancelled runs do not count as failures of backups. */
const UNREPORTED_CODES: readonly ErrorCode[] = ['INVALID_ARGUMENT', 'ABORTED', 'CLOSED']
const CONCURRENT_RUNS_MAX = 8
const REMEMBERED_RUNS_MAX = 64

type Action = 'create' | 'verify' | 'restore' | 'delete'

interface BackupReference {
  readonly place: string
  readonly name: string
}

interface Run {
  readonly id: string
  readonly action: api.BackupRunMessage['action']
  readonly abort: AbortController
  state: api.BackupRunMessage['state']
  progress: Partial<BackupProgress & RestoreProgress>
  error: CacheError | undefined
  result: unknown
}

export class BackupControl implements ClusterBackups {
  readonly #ports: BackupControlPorts
  readonly #runs = new Map<string, Run>()

  constructor(ports: BackupControlPorts) {
    this.#ports = ports
  }

  create(spec: BackupSpec, options: RunOptions<BackupProgress> = {}): Promise<BackupManifest> {
    return this.#withReporting('create', spec, () =>
      this.#withStore(spec.place, options.signal, (store) =>
        new BackupRun(spec, store, this.#ports, options).run(),
      ),
    )
  }

  list(place: string, { signal }: RunOptions<never> = {}): Promise<readonly BackupListing[]> {
    return this.#withStore(place, signal, (store) => listBackups(store, signal))
  }

  show(place: string, name: string, { signal }: RunOptions<never> = {}): Promise<BackupManifest> {
    return this.#withStore(place, signal, (store) => readManifest(store, name, signal))
  }

  /** Reads every byte of a backup. */
  verify(
    place: string,
    name: string,
    bytesPerSecond: number,
    options: RunOptions<RestoreProgress> = {},
  ): Promise<Verification> {
    return this.#withReporting('verify', { place, name }, async () => {
      const verification = await this.#withReader(place, name, bytesPerSecond, options, (reader) =>
        new VerifyRun(reader, this.#ports.clock, options).run(),
      )
      this.#reportDamage(place, verification)
      return verification
    })
  }

  restore(spec: RestoreSpec, options: RunOptions<RestoreProgress> = {}): Promise<RestoreReport> {
    const { target, clock } = this.#ports
    return this.#withReporting('restore', spec, () =>
      this.#withReader(spec.place, spec.name, spec.bytesPerSecond, options, (reader) =>
        new RestoreRun(spec, reader, target, clock, options).run(),
      ),
    )
  }

  delete(place: string, name: string, { signal }: RunOptions<never> = {}): Promise<void> {
    return this.#withReporting('delete', { place, name }, () =>
      this.#withStore(place, signal, (store) => deleteBackup(store, name, signal)),
    )
  }

  prune(
    place: string,
    retention: BackupRetention,
    { signal }: RunOptions<never> = {},
  ): Promise<readonly string[]> {
    const { clock } = this.#ports
    const { clusterId } = this.#ports.topology()
    return this.#withStore(place, signal, (store) => pruneBackups(store, clusterId, retention, clock, signal))
  }

  /** Starts a run; `getRun` returns its progress. @throws CacheError OVERLOADED, INVALID_ARGUMENT */
  start(request: api.StartBackupRunRequest): api.BackupRunMessage {
    let runningCount = 0
    for (const { state } of this.#runs.values()) if (state === 'running') runningCount++
    if (runningCount >= CONCURRENT_RUNS_MAX)
      throw new CacheError(
        'OVERLOADED',
        `this node is already running ${runningCount} backup operations: wait, or use another node`,
      )
    const run: Run = {
      id: randomHex(this.#ports.random, 16),
      action: request.action,
      abort: new AbortController(),
      state: 'running',
      progress: {},
      error: undefined,
      result: undefined,
    }
    this.#remember(run)
    this.#perform(run, request).then(
      (result) => {
        run.state = 'done'
        run.result = result
        // Listings are not logged, because the dashboard requests one every minute.
        if (run.action === 'LIST') return
        this.#ports.log.info('backup operation finished', { action: run.action, backup: request.name })
      },
      (error: unknown) => {
        run.state = 'failed'
        run.error = toCacheError(error)
        if (run.action === 'LIST') return
        const { code, message } = run.error
        this.#ports.log.warn('backup operation failed', {
          action: run.action,
          backup: request.name,
          code,
          reason: message,
        })
      },
    )
    return viewOf(run)
  }

  /**
   * Returns the progress of a run, and cancels the run if asked to.
   * @throws CacheError INVALID_ARGUMENT if this node does not know the run
   */
  getRun({ runId, cancel }: api.GetBackupRunRequest): api.BackupRunMessage {
    const run = this.#runs.get(runId)
    if (run === undefined) throw invalidArgument(`unknown backup run ${runId}: this node may have restarted`)
    if (cancel) run.abort.abort()
    return viewOf(run)
  }

  close(): void {
    for (const { abort } of this.#runs.values()) abort.abort()
  }

  /** Runs `work`, and reports its success or failure in events and metrics. */
  async #withReporting<T>(
    action: Action,
    { place, name }: BackupReference,
    work: () => Promise<T>,
  ): Promise<T> {
    const { observer } = this.#ports
    const subject = `${action} ${place}`
    try {
      const result = await work()
      observer.count('ringcache_backup_runs_total', { action, result: 'done' })
      observer.settle('backup.failed', subject)
      if (action === 'create')
        observer.raise('backup.created', {
          message: `backup ${name} is complete`,
          details: { backup: name, place },
        })
      return result
    } catch (error) {
      const { code, message } = toCacheError(error)
      if (!UNREPORTED_CODES.includes(code)) {
        observer.count('ringcache_backup_runs_total', { action, result: 'failed' })
        observer.raise('backup.failed', {
          message: `${action} of backup ${name} failed: ${message}`,
          subject,
          details: { action, backup: name, place, code },
        })
      }
      throw error
    }
  }

  #reportDamage(place: string, { name, isGood, problems, problemCount }: Verification): void {
    const { observer } = this.#ports
    const subject = `${name} ${place}`
    if (isGood) observer.settle('backup.damaged', subject)
    else
      observer.raise('backup.damaged', {
        message: `backup ${name} is damaged in ${problemCount} places: ${problems[0] ?? ''}`,
        subject,
        details: { backup: name, place, problems: problemCount },
      })
  }

  #remember(run: Run): void {
    for (const { id, state } of this.#runs.values()) {
      if (this.#runs.size < REMEMBERED_RUNS_MAX) break
      if (state !== 'running') this.#runs.delete(id)
    }
    this.#runs.set(run.id, run)
  }

  async #perform(run: Run, request: api.StartBackupRunRequest): Promise<unknown> {
    const { action, name, place, bytesPerSecond, resume, regions, prefix, dryRun, skipDamaged } = request
    const options = {
      signal: run.abort.signal,
      onProgress: (progress: BackupProgress | RestoreProgress) => {
        run.progress = progress
      },
    }
    switch (action) {
      case 'CREATE': {
        const rateLimit = bytesPerSecond === 0 ? this.#ports.bytesPerSecond : bytesPerSecond
        return this.create({ name, place, bytesPerSecond: rateLimit, resume }, options)
      }
      case 'LIST':
        return this.list(place, { signal: run.abort.signal })
      case 'SHOW':
        return this.show(place, name, { signal: run.abort.signal })
      case 'VERIFY':
        return this.verify(place, name, bytesPerSecond, options)
      case 'RESTORE': {
        const mode = modeOf(request.mode)
        const spec = { name, place, regions, prefix, mode, dryRun, skipDamaged, bytesPerSecond }
        return this.restore(spec, options)
      }
      case 'DELETE':
        await this.delete(place, name, { signal: run.abort.signal })
        return { name, deleted: true }
      default:
        throw invalidArgument(`unknown backup action ${String(action)}`)
    }
  }

  #withReader<T>(
    place: string,
    name: string,
    bytesPerSecond: number,
    { signal }: RunOptions<RestoreProgress>,
    work: (reader: BackupReader) => Promise<T>,
  ): Promise<T> {
    const { compression } = this.#ports
    const pace = new Pace(this.#ports.work, {
      workKind: 'backup',
      bytesPerSecond,
      ...(signal === undefined ? {} : { signal }),
    })
    return this.#withStore(place, signal, async (store) =>
      work(await BackupReader.open(name, { store, compression, pace, signal })),
    )
  }

  async #withStore<T>(
    place: string,
    signal: AbortSignal | undefined,
    work: (store: BackupStore) => Promise<T>,
  ): Promise<T> {
    const store = await this.#ports.open(place, signal)
    try {
      return await work(store)
    } finally {
      await store.close().catch(() => {})
    }
  }
}

function modeOf(text: string): RestoreSpec['mode'] {
  if (text === '' || text === 'absent') return 'absent'
  if (text === 'newer' || text === 'overwrite') return text
  throw invalidArgument(`"${text}" is not a restore mode: use absent, newer or overwrite`)
}

function viewOf({ id, action, state, progress, error, result }: Run): api.BackupRunMessage {
  const { partitionsDone = 0, partitions = 0, entries = 0, written = 0, rawBytes = 0, etaMs } = progress
  return {
    runId: id,
    action,
    state,
    partitionsDone,
    partitions,
    entries,
    written,
    rawBytes,
    ...(etaMs === undefined ? {} : { etaMs }),
    code: error?.code ?? '',
    message: error?.message ?? '',
    result: result === undefined ? '' : JSON.stringify(result),
  }
}
