/**
 * Prints the results of commands as text, or as JSON with `--output json`. Control characters in user data are escaped.
 */

import { Option } from 'commander'
import type { SilentNode } from '../../admin/every-node.ts'
import { withoutPasswords } from '../../kernel/errors.ts'
import { escapeExceptNewlines } from '../../kernel/text/one-line.ts'
import type { ProgressMessage } from '../../wire/services/admin.ts'
import { EXIT } from '../exit-codes.ts'
import { shownJson } from './shown-text.ts'

export interface OutputOptions {
  readonly output: 'text' | 'json'
}

export function outputOption(): Option {
  return new Option('-o, --output <form>', 'output format').choices(['text', 'json']).default('text')
}

/** @param text builds the text output, and is called only if the output is not JSON */
export function print(options: OutputOptions, answer: object, text: () => string): void {
  console.log(options.output === 'json' ? shownJson(answer, 2) : escapeExceptNewlines(text()))
}

/** Prints progress, a warning or an error to stderr, so that stdout carries only the command's result. */
export function report(text: string): void {
  console.error(escapeExceptNewlines(withoutPasswords(text)))
}

export function printDeleted(
  options: OutputOptions & { readonly dryRun?: boolean },
  region: string,
  deleted: number,
): void {
  const { dryRun = false } = options
  print(
    options,
    { region, deleted, dryRun },
    () => `${entriesText(deleted)} ${dryRun ? 'would be ' : ''}deleted`,
  )
}

/** Ends the process when the reader of stdout closes the pipe, as `head` does. */
export function exitWhenPipeCloses(): void {
  process.stdout.on('error', () => process.exit(EXIT.done))
}

export function progressText(progress: ProgressMessage): string {
  const { state, copiesLeft, copiesRunning, handoversLeft, removalsLeft, etaMs } = progress
  const { stepsTotal = 0, stepsLeft = 0 } = progress
  if (copiesLeft + handoversLeft + removalsLeft === 0)
    return state === 'paused' ? 'paused; nothing to move' : 'nothing to move'
  const done = stepsTotal === 0 ? '' : `, ${percent(stepsTotal - stepsLeft, stepsTotal)} done`
  const eta = etaMs === undefined ? '' : `, about ${durationText(etaMs)} left`
  return `${state}${done}: ${copiesLeft} copies to make (${copiesRunning} in progress), ${handoversLeft} primaries to hand over, ${removalsLeft} copies to remove${eta}`
}

export function silenceText({ nodeId, address, reason }: SilentNode): string {
  return `missing: ${nodeId === '' ? address : `${nodeId} (${address})`}: ${reason}`
}

export function percent(part: number, whole: number): string {
  return `${Math.max(0, Math.min(100, Math.floor((100 * part) / whole)))} %`
}

export function durationText(ms: number): string {
  const seconds = Math.ceil(ms / 1000)
  if (seconds < 120) return `${seconds} s`
  const minutes = Math.ceil(seconds / 60)
  if (minutes < 120) return `${minutes} min`
  const hours = Math.ceil(minutes / 60)
  return hours < 48 ? `${hours} h` : `${Math.ceil(hours / 24)} days`
}

/** Formats a time in ISO 8601, without fractions of a second. */
export function timeText(ms: number): string {
  return new Date(ms).toISOString().replace(/\.\d+Z$/, 'Z')
}

export function sizeText(bytes: number): string {
  if (bytes < 1024) return `${bytes} bytes`
  const units = ['KiB', 'MiB', 'GiB', 'TiB']
  const unit = Math.min(units.length, Math.floor(Math.log2(bytes) / 10))
  return `${(bytes / 1024 ** unit).toFixed(1)} ${units[unit - 1]}`
}

export function entriesText(count: number): string {
  return count === 1 ? '1 entry' : `${count} entries`
}
