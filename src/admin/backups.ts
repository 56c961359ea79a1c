/**
 * Creates, restores and manages backups of the whole cluster. Each operation (a "run") starts on one node, which is
 * polled until the run ends. If that node stops first, another node is asked to continue. Runs that cannot continue
 * elsewhere fail with an error that says so.
 */

import { isAbsolute, resolve } from 'node:path'
import type { BackupManifest } from '../backup/backup-manifest.ts'
import type { BackupListing } from '../backup/cluster-backups.ts'
import type { RestoreReport } from '../backup/restore-run.ts'
import type { Verification } from '../backup/verify-run.ts'
import { CacheError, type ErrorCode, throwIfAborted } from '../kernel/errors.ts'
import { backoffMs } from '../kernel/timing/backoff.ts'
import { sleep } from '../kernel/timing/sleep.ts'
import { type Bytes, parseBytes } from '../kernel/units.ts'
import type { AdminApi, BackupRunMessage, StartBackupRunRequest } from '../wire/services/admin.ts'
import { checkOptions, checkOptionTypes } from './arguments.ts'
import { type AdminLink, checkList } from './link.ts'

export interface BackupOptions {
  /**
   * The backup location: a folder that all nodes can reach, or `s3://bucket/prefix`. The default is `backup.storage` in
   * cluster.yaml.
   */
  readonly to?: string | undefined
  /** The maximum number of bytes per second, such as `'50mb'`. By default, there is no limit. */
  readonly rate?: Bytes | undefined
  /** Aborting this signal cancels the run in the cluster. */
  readonly signal?: AbortSignal | undefined
  readonly onProgress?: ((run: BackupRunMessage) => void) | undefined
}

export interface RestoreOptions extends BackupOptions {
  /**
   * Selects which entries are written. `'absent'` (the default) writes only missing keys, `'newer'` also replaces
   * entries that are older than the backup's entries, and `'overwrite'` writes every entry.
   */
  readonly mode?: 'absent' | 'newer' | 'overwrite'
  /** The names of the regions to restore. By default, all regions are restored. */
  readonly regions?: readonly string[] | undefined
  readonly prefix?: string | undefined
  readonly dryRun?: boolean | undefined
  readonly skipDamaged?: boolean | undefined
}

type Wanted = Partial<StartBackupRunRequest> & Pick<StartBackupRunRequest, 'action'>

const POLL_MS = 200
/**
 * The maximum number of attempts at a backup operation. A new attempt starts whenever the node that runs the operation
 * has stopped.
 */
const STARTS_MAX = 10
const START_AGAIN_MS = 1000
/**
 * The error codes which mean that the node running the backup is gone. INVALID_ARGUMENT means that another node
 * answered and does not know the run.
 */
const RUN_LOST_CODES: readonly ErrorCode[] = ['INVALID_ARGUMENT', 'UNAVAILABLE', 'NOT_READY', 'TIMEOUT']

export class AdminBackups {
  readonly #link: AdminLink

  constructor(link: AdminLink) {
    this.#link = link
  }

  /** Backs up the running cluster. The name defaults to the current time; `resume` continues an unfinished backup. */
  async create(
    name?: string,
    options: BackupOptions & { readonly resume?: boolean | undefined } = {},
  ): Promise<BackupManifest> {
    checkOptionTypes(options, 'backups.create')
    const { resume = false, ...rest } = options
    const now = new Date(this.#link.clock.wallMs()).toISOString()
    const named = name ?? now.slice(0, 19).replace(/[-:]/g, '').replace('T', '-')
    return this.#run({ action: 'CREATE', name: named, resume }, rest)
  }

  /** Lists the backups, newest first. */
  list(options: BackupOptions = {}): Promise<BackupListing[]> {
    return this.#run({ action: 'LIST' }, options)
  }

  show(name: string, options: BackupOptions = {}): Promise<BackupManifest> {
    return this.#run({ action: 'SHOW', name }, options)
  }

  /** Reads and checks the whole backup. The result's `isGood` says whether the backup is intact. */
  verify(name: string, options: BackupOptions = {}): Promise<Verification> {
    return this.#run({ action: 'VERIFY', name }, options)
  }

  /**
   * Restores a backup into the cluster. With `skipDamaged`, `damaged` of the report lists the parts that were skipped.
   * @throws CacheError INCOMPLETE if the cluster refused entries. The others are restored, and the error has the `report`.
   */
  async restore(name: string, options: RestoreOptions = {}): Promise<RestoreReport> {
    checkOptionTypes(options, 'backups.restore')
    const {
      mode = 'absent',
      regions = [],
      prefix = '',
      dryRun = false,
      skipDamaged = false,
      ...rest
    } = options
    checkList(regions, 'regions')
    const report = await this.#run<RestoreReport>(
      { action: 'RESTORE', name, mode, regions, prefix, dryRun, skipDamaged },
      rest,
    )
    if (report.refused === 0) return report
    throw new CacheError(
      'INCOMPLETE',
      `the cluster refused ${report.refused} of the ${report.entries} entries of the backup ${name} (${report.refusals.join('; ')}): remove the cause, and restore the backup again`,
      { report },
    )
  }

  delete(name: string, options: BackupOptions = {}): Promise<object> {
    return this.#run({ action: 'DELETE', name }, options)
  }

  async #run<T>(wanted: Wanted, options: BackupOptions): Promise<T> {
    checkOptions(options, ['to', 'rate', 'signal', 'onProgress'], `backups.${wanted.action.toLowerCase()}`)
    throwIfAborted(options.signal)
    const api = this.#link.nodes.any()
    const request = requestOf(wanted, options)
    // A retry of CREATE resumes the unfinished backup. All other actions except DELETE can simply be repeated.
    const again = { ...request, resume: request.action === 'CREATE' }
    for (let start = 1; ; start++) {
      const run = await this.#attempt(api, start === 1 ? request : again, start > 1, options)
      if (run?.state === 'failed') throw new CacheError(run.code || 'INTERNAL', run.message)
      if (run !== undefined) return JSON.parse(run.result)
      if (request.action === 'DELETE' || start === STARTS_MAX)
        throw new CacheError(
          'UNAVAILABLE',
          'the node that ran this command has stopped: run the command again',
        )
      await sleep(this.#link.scheduler, START_AGAIN_MS)
    }
  }

  /** Starts a run and polls until it ends. Returns undefined if the node has stopped or no longer knows the run. */
  async #attempt(
    api: AdminApi,
    request: StartBackupRunRequest,
    isAnother: boolean,
    { signal, onProgress }: BackupOptions,
  ): Promise<BackupRunMessage | undefined> {
    let runId = ''
    try {
      runId = (await api.startBackupRun(request)).runId
      for (let polls = 0; ; polls++) {
        const run = await api.getBackupRun({ runId, cancel: signal?.aborted === true })
        if (run.state !== 'running') return run
        onProgress?.(run)
        await sleep(this.#link.scheduler, backoffMs({ firstMs: 10, maxMs: POLL_MS }, polls))
      }
    } catch (error) {
      // If the very first start request fails, report its error, because no run exists yet that another node could
      // continue.
      const isFirst = runId === '' && !isAnother
      if (!isFirst && error instanceof CacheError && RUN_LOST_CODES.includes(error.code) && !signal?.aborted)
        return undefined
      throw error
    }
  }
}

function requestOf(wanted: Wanted, { to = '', rate = 0 }: BackupOptions): StartBackupRunRequest {
  return {
    name: '',
    place: to === '' || to.startsWith('s3://') || isAbsolute(to) ? to : resolve(to),
    bytesPerSecond: parseBytes(rate, 'rate'),
    resume: false,
    regions: [],
    prefix: '',
    mode: '',
    dryRun: false,
    skipDamaged: false,
    ...wanted,
  }
}
