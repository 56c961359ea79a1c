/**
 * Reports on stderr what a command is waiting for. No progress is shown with JSON output, which is meant for programs.
 */

import { systemClock } from '../../adapters/system/clock.ts'
import { systemScheduler } from '../../adapters/system/scheduler.ts'
import { every } from '../../kernel/scheduler.ts'
import { durationText, type OutputOptions, report } from './output.ts'

const PROGRESS_MS = 2000
/** A line that has not changed is repeated after this time. */
const REPEAT_MS = 10_000

/**
 * Returns a listener that prints the progress, and each cause of a delay on its own line.
 * @param text formats the progress line, or returns an empty string if there is nothing to print
 */
export function progressReporter<T>(
  options: OutputOptions,
  text: (progress: T) => string,
): (progress: T, causes?: readonly string[]) => void {
  let said = { line: '', sinceMs: 0, atMs: 0 }
  let named: readonly string[] = []
  return (progress, causes = []) => {
    const line = options.output === 'text' ? text(progress) : ''
    if (line === '') return
    const atMs = systemClock.monotonicMs()
    if (line !== said.line) {
      said = { line, sinceMs: atMs, atMs }
      report(line)
    } else if (atMs - said.atMs >= REPEAT_MS) {
      said = { ...said, atMs }
      report(`${line} (unchanged for ${durationText(atMs - said.sinceMs)})`)
    }
    for (const cause of causes) if (!named.includes(cause)) report(`  held up: ${cause}`)
    named = causes
  }
}

/** Prints `line` periodically while `work` runs. Nothing is printed if the work finishes quickly. */
export async function withProgress<T>(
  options: OutputOptions,
  line: (elapsedMs: number) => string,
  work: () => Promise<T>,
): Promise<T> {
  const startMs = systemClock.monotonicMs()
  const show = progressReporter(options, line)
  const timer = every(systemScheduler, PROGRESS_MS, () => show(systemClock.monotonicMs() - startMs))
  try {
    return await work()
  } finally {
    timer.cancel()
  }
}
