/** Shared code of the backup commands: the options for the backup location, progress output, and Ctrl-C handling. */

import { Option } from 'commander'
import { systemClock } from '../../../adapters/system/clock.ts'
import type { AdminBackups, BackupOptions } from '../../../admin/backups.ts'
import { escapeControlCharacters } from '../../../kernel/text/one-line.ts'
import type { BackupRunMessage } from '../../../wire/services/admin.ts'
import { ClusterCommand, type SharedOptions, withAdmin } from '../../connection/connection.ts'
import { report } from '../../terminal/output.ts'
import { withProgress } from '../../terminal/progress.ts'

export interface PlaceOptions extends SharedOptions {
  readonly to?: string
  readonly from?: string
  readonly rate?: number
}

const SHOWN_EVERY_MS = 1000

export function backupCommand(name: string): ClusterCommand {
  return new ClusterCommand(name).option(
    '--to <place>',
    'backup location: a folder or s3://bucket/prefix (default: backup.storage)',
  )
}

/** Creates a command that only reads from the backup location, and therefore also accepts `--from`. */
export function readingCommand(name: string): ClusterCommand {
  return backupCommand(name).addOption(new Option('--from <place>', 'the same as --to').conflicts('to'))
}

/**
 * Runs a backup operation with progress output, and cancels the operation on Ctrl-C.
 * @param text formats the progress line
 */
export function withRun<T>(
  { to, from, rate, ...options }: PlaceOptions,
  run: (backups: AdminBackups, common: BackupOptions) => Promise<T>,
  text?: (run: BackupRunMessage) => string,
): Promise<T> {
  const line = new ProgressLine(options.output === 'text')
  const stop = new AbortController()
  process.once('SIGINT', () => stop.abort())
  const common: BackupOptions = {
    to: to ?? from,
    rate,
    signal: stop.signal,
    onProgress: (now) => line.show(text?.(now) ?? ''),
  }
  const work = (): Promise<T> => withAdmin(options, (admin) => run(admin.backups, common))
  if (text === undefined) return withProgress(options, () => 'waiting for the backup location', work)
  return work().finally(() => line.end())
}

/**
 * Shows progress on stderr. On a terminal, a single line is overwritten. Otherwise a new line is printed every few
 * seconds.
 */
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
      // Truncate the line to the terminal's width, because a wrapped line could not be overwritten.
      const line = escapeControlCharacters(text).slice(0, (process.stderr.columns || 80) - 1)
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
