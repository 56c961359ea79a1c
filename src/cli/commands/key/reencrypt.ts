/** `ringcache key reencrypt`. */

import { Command } from 'commander'
import type { ReencryptProgress } from '../../../client/options/methods.ts'
import { wholeNumber } from '../../arguments/whole-number.ts'
import { openEncryptingClient } from '../../connection/cache-access.ts'
import { KEYS_OPTION, keyPlace } from '../../connection/encryption-keys.ts'
import { EXIT } from '../../exit-codes.ts'
import { durationText, entriesText, percent, print, report } from '../../terminal/output.ts'
import { shownText } from '../../terminal/shown-text.ts'
import { type KeyOptions, timeoutOf, withKeyOptions } from './key-options.ts'

interface Options extends KeyOptions {
  readonly encryptionKeys?: string
  readonly encryptPlain?: boolean
  readonly rate: number
  readonly cursor?: string
}

export function reencryptCommand(): Command {
  return withKeyOptions(new Command('reencrypt'))
    .description('Encrypt the values of a region with the first key, so that the others can be removed.')
    .argument('[pattern]', "only entries that match, such as 'user:*' (* ? [abc] \\)", '*')
    .option(...KEYS_OPTION)
    .option('--encrypt-plain', 'also encrypt values that are stored in clear')
    .option('--rate <count>', 'most entries per second', wholeNumber, 5000)
    .option('--cursor <position>', 'continue where an interrupted run ended')
    .action(run)
}

async function run(pattern: string, options: Options): Promise<void> {
  const { region, encryptPlain = false, rate, cursor } = options
  const cache = await openEncryptingClient(
    options,
    region,
    timeoutOf(options),
    keyPlace(options.encryptionKeys),
  )
  const stop = new AbortController()
  const onSignal = (): void => stop.abort()
  process.once('SIGINT', onSignal).once('SIGTERM', onSignal)
  let last: ReencryptProgress | undefined
  const onProgress = (progress: ReencryptProgress): void => {
    last = progress
    if (options.output === 'text' && progress.share < 1 && progress.scanned > 0)
      report(progressText(progress))
  }
  try {
    const from = cursor === undefined ? {} : { cursor }
    printResult(
      options,
      await cache.reencrypt({ pattern, encryptPlain, rate, signal: stop.signal, onProgress, ...from }),
    )
  } catch (error) {
    // A run from the cursor would not report the entries that failed before it.
    if (last !== undefined && last.scanned > 0 && last.failed === 0)
      report(`to continue, add --cursor ${last.cursor}`)
    throw error
  } finally {
    process.off('SIGINT', onSignal).off('SIGTERM', onSignal)
    await cache.close()
  }
}

function progressText(progress: ReencryptProgress): string {
  const { share, remainingMs } = progress
  const left = remainingMs === undefined ? '' : `, about ${durationText(remainingMs)} left`
  return `${percent(share, 1)} done${left}: ${countsText(progress)}`
}

function countsText({ scanned, reencrypted, plain, failed }: ReencryptProgress): string {
  return `${reencrypted} of ${entriesText(scanned)} re-encrypted, ${plain} in clear, ${failed} failed`
}

function printResult(options: Options, result: ReencryptProgress): void {
  const { scanned, reencrypted, plain, failed } = result
  const failures = result.failures.map(({ key, error }) => ({
    key,
    code: error.code,
    message: error.message,
  }))
  print(options, { region: options.region, scanned, reencrypted, plain, failed, failures }, () =>
    [countsText(result), ...failures.map(({ key, message }) => `${shownText(key)}: ${message}`)].join('\n'),
  )
  if (failed === 0) return
  report('keep the old keys until these entries are deleted, or a further run has no failures')
  process.exitCode = EXIT.failed
}
