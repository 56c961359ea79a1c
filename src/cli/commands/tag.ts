/** `ringcache tag`: invalidates the entries that carry a tag. */

import { invalidArgument } from '../../kernel/errors.ts'
import { duration } from '../arguments/quantities.ts'
import { Command } from '../command.ts'
import { print, report } from '../terminal/output.ts'
import { type KeyOptions, RegionCommand, withRegion } from './key/key-options.ts'

interface InvalidateOptions extends KeyOptions {
  readonly stale?: boolean
  readonly expireAfter?: number
}

export function tagCommand(): Command {
  return new Command('tag').description('Invalidate entries by tag.').addCommand(invalidateCommand())
}

function invalidateCommand(): Command {
  return new RegionCommand('invalidate')
    .description('Invalidate all entries of one region that have at least one of the tags.')
    .example('product:7 category:2 --region pages')
    .argument('<tags...>', 'tags to invalidate')
    .option('--stale', 'mark the entries as stale for their grace period instead of deleting them')
    .option('--expire-after <duration>', 'with --stale, the longest time to keep the stale entries', duration)
    .action(async (given: readonly string[], options: InvalidateOptions, command: Command) => {
      const { region, stale, expireAfter } = options
      if (expireAfter !== undefined && stale !== true)
        throw invalidArgument('--expire-after requires --stale')
      const tags = [...new Set(given)]
      const mode = stale === true ? 'stale' : 'delete'
      await withRegion(options, async ({ client, topology }) => {
        await client.invalidateTags(tags, { mode, ...(expireAfter === undefined ? {} : { expireAfter }) })
        const count = tags.length === 1 ? '1 tag' : `${tags.length} tags`
        print(options, { region, tags, mode }, () => `${count} invalidated in the region ${region}`)
        const others = topology().regions.flatMap(({ name }) => (name === region ? [] : name))
        if (
          others.length > 0 &&
          options.output === 'text' &&
          command.getOptionValueSource('region') === 'default'
        )
          report(
            `entries in other regions were not invalidated: name one with --region (${others.join(', ')})`,
          )
      })
    })
}
