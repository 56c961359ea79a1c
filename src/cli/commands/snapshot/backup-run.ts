/**
 * Shared code of the backup commands. A run starts on one node, which is polled until the run ends. If that node stops
 * first, another node is asked to continue. Runs that cannot continue elsewhere fail with an error that says so.
 */

import { isAbsolute, resolve } from 'node:path'
import { systemClock } from '../../../adapters/system/clock.ts'
import { backoffMs } from '../../../kernel/backoff.ts'
import { CacheError, type ErrorCode } from '../../../kernel/errors.ts'
import { onOneLine } from '../../../kernel/one-line.ts'
import type { AdminApi, BackupRunMessage, StartBackupRunRequest } from '../../../wire/admin.ts'
import { ClusterCommand, pause, type SharedOptions, withCluster } from '../../connection/connection.ts'
import { report } from '../../terminal/output.ts'

export interface PlaceOptions extends SharedOptions {
  readonly to?: string
}

const POLL_MS = 200
const SHOWN_EVERY_MS = 1000
/** Most nodes tried before the command fails. */
const STARTS_MAX = 10
const START_AGAIN_MS = 1000

export function backupCommand(name: string): ClusterCommand {
  return new ClusterCommand(name).option(
    '--to <place>',
    'backup location: a folder or s3://bucket/prefix (default: backup.storage)',
  )
}

type Wanted = Partial<StartBackupRunRequest> & Pick<StartBackupRunRequest, 'action'>

/** @param again the request for another node when the first one stops; undefined: the run cannot continue */
export async function withRun<T>(
  options: PlaceOptions,
  wanted: Wanted,
  again: Partial<StartBackupRunRequest> | undefined,
  text: (run: BackupRunMessage) => string,
  show: (result: T) => void,
): Promise<void> {
  await withCluster(options, async (api) => {
    const request = requestOf(options, wanted)
    const line = new ProgressLine(options.output === 'text')
    const stop = new AbortController()
    process.once('SIGINT', () => stop.abort())
    for (let start = 1; ; start++) {
      const run = await attempt(
        api,
        start === 1 ? request : { ...request, ...again },
        start > 1,
        stop,
        (now) => line.show(text(now)),
      )
      if (run !== undefined) {
        line.end()
        if (run.state === 'failed')
          throw new CacheError(run.code === '' ? 'INTERNAL' : (run.code as ErrorCode), run.message)
        show(JSON.parse(run.result) as T)
        return
      }
      if (again === undefined || start === STARTS_MAX) {
        line.end()
        throw new CacheError(
          'UNAVAILABLE',
          'the node that ran this command has stopped: run the command again',
        )
      }
      await pause(START_AGAIN_MS)
    }
  })
}

/** Returns undefined when the node stopped, or no longer knows the run. */
async function attempt(
  api: AdminApi,
  request: StartBackupRunRequest,
  isAnother: boolean,
  stop: AbortController,
  progress: (run: BackupRunMessage) => void,
): Promise<BackupRunMessage | undefined> {
  let runId = ''
  try {
    const begun = await api.startBackupRun(request)
    runId = begun.runId
    for (let polls = 0; ; polls++) {
      const run = await api.getBackupRun({ runId, cancel: stop.signal.aborted })
      if (run.state !== 'running') return run
      progress(run)
      await pause(backoffMs({ firstMs: 10, maxMs: POLL_MS }, polls))
    }
  } catch (error) {
    // If the first attempt fails, nothing is lost, so its error is reported.
    const isFirst = runId === '' && !isAnother
    if (!isFirst && error instanceof CacheError && GONE.includes(error.code) && !stop.signal.aborted)
      return undefined
    throw error
  }
}

/** INVALID_ARGUMENT: another node at the same address answered, and does not know the run. */
const GONE: readonly ErrorCode[] = ['INVALID_ARGUMENT', 'UNAVAILABLE', 'NOT_READY', 'TIMEOUT']

function requestOf({ to = '' }: PlaceOptions, wanted: Wanted): StartBackupRunRequest {
  return {
    name: '',
    place: to === '' || to.startsWith('s3://') || isAbsolute(to) ? to : resolve(to),
    bytesPerSecond: 0,
    resume: false,
    regions: [],
    prefix: '',
    mode: '',
    dryRun: false,
    skipDamaged: false,
    ...wanted,
  }
}

/** Progress on stderr: one line that is overwritten on a terminal, a line now and then elsewhere. */
class ProgressLine {
  readonly #isShown: boolean
  #width = 0
  #dueMs = Number.NEGATIVE_INFINITY

  constructor(isShown: boolean) {
    this.#isShown = isShown
  }

  show(text: string): void {
    if (!this.#isShown || text === '') return
    const nowMs = systemClock.monotonicMs()
    if (process.stderr.isTTY) {
      // A line that the terminal breaks could not be overwritten.
      const line = onOneLine(text).slice(0, (process.stderr.columns || 80) - 1)
      process.stderr.write(`\r${line.padEnd(this.#width)}`)
      this.#width = line.length
    } else if (nowMs >= this.#dueMs) {
      this.#dueMs = nowMs + 5 * SHOWN_EVERY_MS
      report(text)
    }
  }

  end(): void {
    if (this.#width > 0) process.stderr.write('\n')
    this.#width = 0
  }
}
