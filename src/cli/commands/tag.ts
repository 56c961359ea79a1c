/** `ringcache tag`: invalidates the entries that carry a tag. */

import { Command } from 'commander'
import { CacheError } from '../../kernel/errors.ts'
import { duration } from '../arguments/quantities.ts'
import { withCache } from '../connection/cache-access.ts'
import { withSharedOptions } from '../connection/connection.ts'
import { print } from '../terminal/output.ts'
import { type KeyOptions, timeoutOf } from './key/key-options.ts'

interface InvalidateOptions extends KeyOptions {
  readonly stale?: boolean
  readonly expireAfter?: number
}

export function tagCommand(): Command {
  return new Command('tag')
    .description('Invalidate the entries that carry a tag.')
    .addCommand(invalidateCommand())
}

function invalidateCommand(): Command {
  return withSharedOptions(new Command('invalidate'))
    .description('Invalidate all entries that carry one of the tags.')
    .argument('<tags...>')
    .option('-r, --region <name>', 'region of the entries', 'default')
    .option('--stale', 'keep the entries as stale ones for their grace period')
    .option('--expire-after <duration>', 'with --stale: keep them no longer than this', duration)
    .addHelpText('after', '\nExample:\n  ringcache tag invalidate product:7 category:2 --region pages')
    .action(async (given: readonly string[], options: InvalidateOptions) => {
      const { region, stale, expireAfter } = options
      if (expireAfter !== undefined && stale !== true)
        throw new CacheError('INVALID_ARGUMENT', '--expire-after needs --stale')
      const tags = [...new Set(given)]
      const mode = stale === true ? 'stale' : 'delete'
      await withCache(options, region, timeoutOf(options), ({ client }) =>
        client.invalidateTags(tags, { mode, ...(expireAfter === undefined ? {} : { expireAfter }) }),
      )
      const count = tags.length === 1 ? '1 tag' : `${tags.length} tags`
      print(options, { region, tags, mode }, () => `${count} invalidated in the region ${region}`)
    })
}
