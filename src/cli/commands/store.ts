/** `ringcache store`: lists, retries and drops a region's writes that have not reached its database yet. */

import { systemClock } from '../../adapters/system/clock.ts'
import type { PendingRecord } from '../../client/stores/pending-records.ts'
import { invalidArgument } from '../../kernel/errors.ts'
import type { RecordState } from '../../wire/pending.ts'
import { wholeNumber } from '../arguments/whole-number.ts'
import { Command } from '../command.ts'
import { type CacheAccess, regionText } from '../connection/cache-access.ts'
import { EXIT } from '../exit-codes.ts'
import { confirm } from '../terminal/confirmation.ts'
import { durationText, print, report } from '../terminal/output.ts'
import { withProgress } from '../terminal/progress.ts'
import { shownText } from '../terminal/shown-text.ts'
import { table } from '../terminal/table.ts'
import { type KeyOptions, RegionCommand } from './key/key-options.ts'

interface ListOptions extends KeyOptions {
  readonly limit: number
}

interface ChangeOptions extends KeyOptions {
  readonly all?: boolean
  readonly yes?: boolean
}

export function storeCommand(): Command {
  return new Command('store')
    .description('List, retry and drop the writes that a database does not have yet.')
    .addCommand(listCommand('pending', 'Count the writes that wait for a flush, and list the oldest.'))
    .addCommand(listCommand('failed', 'List the writes that the database has refused, with its reasons.'))
    .addCommand(changeCommand('retry', 'Have failed writes flushed again.'))
    .addCommand(
      changeCommand(
        'drop',
        'Give up writes: their rows stay as they are. A key names a failed or a pending write. The command asks for confirmation, and needs --yes if there is no terminal.',
      ).option('--yes', 'do not ask for confirmation'),
    )
}

function listCommand(state: RecordState, description: string): Command {
  return new RegionCommand(state)
    .description(description)
    .example('--region carts')
    .option('--limit <count>', 'most writes to list', wholeNumber, 20)
    .cacheAction(async (access, options: ListOptions) => {
      let count = 0
      let oldest: PendingRecord[] = []
      await withProgress(
        options,
        () => `searching: ${writesText(count, state)} found`,
        async () => {
          for await (const page of recordsOf(access, options, state)) {
            count += page.length
            oldest = [...oldest, ...page].sort((a, b) => a.createdAt - b.createdAt).slice(0, options.limit)
          }
        },
      )
      const writes = oldest.map(({ key, isDeletion, createdAt, reason }) => ({
        key,
        operation: isDeletion ? 'delete' : 'set',
        ageMs: Math.max(0, systemClock.wallMs() - createdAt),
        reason,
      }))
      print(options, { region: options.region, count, writes }, () => {
        const summary = `${writesText(count, state)} in the region ${options.region}`
        if (writes.length === 0) return summary
        const rows = writes.map(({ key, operation, ageMs, reason = '' }) => [
          shownText(key),
          operation,
          durationText(ageMs),
          ...(state === 'failed' ? [shownText(reason)] : []),
        ])
        const more = count > writes.length ? `; the oldest ${writes.length} are listed` : ''
        const head = ['KEY', 'WRITE', 'AGE', ...(state === 'failed' ? ['REASON'] : [])]
        return `${table(head, rows)}\n${summary}${more}`
      })
    })
}

function changeCommand(action: 'retry' | 'drop', description: string): RegionCommand {
  return new RegionCommand(action)
    .description(description)
    .example('--region carts cart:17', '--region carts --all')
    .argument('[keys...]', 'keys of the writes')
    .option('--all', 'all failed writes of the region')
    .cacheAction(async (access, options: ChangeOptions, keys: string[]) => {
      const { region, all = false } = options
      if (all === keys.length > 0) throw invalidArgument('name some keys, or give --all')
      const states: RecordState[] = action === 'drop' && !all ? ['failed', 'pending'] : ['failed']
      const missing = new Set(keys)
      const pages: PendingRecord[][] = []
      await withProgress(
        options,
        () => 'searching for the writes',
        async () => {
          for (const state of states)
            for await (const page of recordsOf(access, options, state))
              pages.push(
                page
                  .filter(({ key }) => all || missing.delete(key))
                  .map((one) => ({ ...one, value: undefined })),
              )
        },
      )
      const found = pages.reduce((sum, page) => sum + page.length, 0)
      if (action === 'drop' && found > 0)
        await confirm(`give up ${writesText(found)} of ${regionText(access, region)}`, options.yes === true)
      let count = 0
      await withProgress(
        options,
        () => `${count} of ${writesText(found)} done`,
        async () => {
          for (const page of pages) count += await access.client.pendingWrites.change(action, page)
        },
      )
      for (const key of missing)
        report(`there is no ${states.join(' or ')} write of ${shownText(key)} in the region ${region}`)
      if (missing.size > 0) process.exitCode = EXIT.failed
      const done = action === 'drop' ? 'dropped' : 'will be flushed again'
      print(options, { region, count }, () => `${writesText(count)} ${done}`)
    })
}

function recordsOf(
  { client, topology }: CacheAccess,
  { region }: KeyOptions,
  state: RecordState,
): AsyncIterable<readonly PendingRecord[]> {
  const { regions } = topology()
  const names = regions.flatMap(({ name, write }) => (write === undefined ? [] : [name]))
  if (names.includes(region)) return client.pendingWrites.list(state)
  const others = names.length === 0 ? 'none of this cluster does' : `use --region with ${names.join(' or ')}`
  throw invalidArgument(`the region ${region} writes to no database: ${others}`)
}

function writesText(count: number, state?: RecordState): string {
  return `${count} ${state === undefined ? '' : `${state} `}${count === 1 ? 'write' : 'writes'}`
}
