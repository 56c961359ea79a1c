/** What the `key` commands share. */

import type { Command } from 'commander'
import { CacheError } from '../../../kernel/errors.ts'
import { type SharedOptions, withSharedOptions } from '../../connection/connection.ts'
import { EXIT } from '../../exit-codes.ts'
import { durationText, report } from '../../terminal/output.ts'
import { shownText } from '../../terminal/shown-text.ts'

/** The client's limit. */
const TIMEOUT_MAX_MS = 30_000

export interface KeyOptions extends SharedOptions {
  readonly region: string
}

export function withKeyOptions(command: Command): Command {
  return withSharedOptions(command).option('-r, --region <name>', 'region of the key', 'default')
}

export function timeoutOf({ timeout }: SharedOptions): number {
  if (timeout > TIMEOUT_MAX_MS) throw new CacheError('INVALID_ARGUMENT', 'give a --timeout of at most 30s')
  return timeout
}

/** For a command that needs the entry. */
export function reportMissing(key: string, region: string): void {
  report(`there is no entry ${shownText(key)} in the region ${region}`)
  process.exitCode = EXIT.failed
}

/** @param ttlMs undefined: the entry does not expire */
export function expiryText(ttlMs: number | undefined): string {
  return ttlMs === undefined ? 'does not expire' : `expires in ${durationText(ttlMs)}`
}
