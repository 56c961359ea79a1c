/** `ringcache key reencrypt`: re-encrypts the values of a region with the current encryption key. */

import type { ReencryptProgress } from '../../../client/options/methods.ts'
import { reportOf } from '../../../kernel/errors.ts'
import { wholeNumber } from '../../arguments/whole-number.ts'
import type { Command } from '../../command.ts'
import { openEncryptingClient } from '../../connection/cache-access.ts'
import { KEYS_OPTION, keyPlace } from '../../connection/encryption-keys.ts'
import { EXIT } from '../../exit-codes.ts'
import { durationText, entriesText, percent, print, report } from '../../terminal/output.ts'
import { shownText } from '../../terminal/shown-text.ts'
import { type KeyOptions, PATTERN_HELP, RegionCommand, timeoutOf } from './key-options.ts'

interface Options extends KeyOptions {
  readonly encryptionKeys?: string
  readonly encryptPlain?: boolean
  readonly rate: number
  readonly cursor?: string
}

export function reencryptCommand(): Command {
  return new RegionCommand('reencrypt')
    .description(
      'Re-encrypt the values of a region with the first encryption key. Afterwards you can remove the older keys.',
    )
    .example('--region sessions --encryption-keys keys.txt')
    .argument('[pattern]', PATTERN_HELP, '*')
    .option(...KEYS_OPTION)
    .option('--encrypt-plain', 'also encrypt values that are stored unencrypted')
    .option('--rate <count>', 'maximum entries per second', wholeNumber, 5000)
    .option('--cursor <position>', 'resume an interrupted run from this position')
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
      await reportOf(
        cache.reencrypt({ pattern, encryptPlain, rate, signal: stop.signal, onProgress, ...from }),
      ),
    )
  } catch (error) {
    // Suggest resuming only if no entry has failed. A resumed run would start after the failed entries, and would not
    // report them.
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
  return `${reencrypted} of ${entriesText(scanned)} re-encrypted, ${plain} unencrypted, ${failed} failed`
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
  report('keep the old keys until these entries are deleted or another run has no failures')
  process.exitCode = EXIT.failed
}
