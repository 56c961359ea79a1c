/** `ringcache key list` and `delete`. */

import { once } from 'node:events'
import { Command } from 'commander'
import type { Cache } from '../../../client/cache.ts'
import { CacheError } from '../../../kernel/errors.ts'
import { wholeNumber } from '../../arguments/whole-number.ts'
import { withCache } from '../../connection/cache-access.ts'
import { EXIT } from '../../exit-codes.ts'
import { confirm } from '../../terminal/confirmation.ts'
import { entriesText, print, report } from '../../terminal/output.ts'
import { shownJson, shownText } from '../../terminal/shown-text.ts'
import { type KeyOptions, timeoutOf, withKeyOptions } from './key-options.ts'

const LIMIT = 1000
/** Keys deleted by one call. */
const DELETES = 1000

interface ListOptions extends KeyOptions {
  readonly limit: number
  readonly all?: boolean
}

interface DeleteOptions extends KeyOptions {
  readonly match?: string
  readonly dryRun?: boolean
  readonly yes?: boolean
}

export function listCommand(): Command {
  return withKeyOptions(new Command('list'))
    .description('List keys, in no particular order.')
    .argument('[pattern]', "only those that match, such as 'user:*' (* ? [abc] \\)", '*')
    .option('-n, --limit <count>', 'most keys to list', wholeNumber, LIMIT)
    .option('--all', 'list all keys')
    .action((pattern: string, options: ListOptions) =>
      withCache(options, options.region, timeoutOf(options), ({ client }) =>
        list(client.scan(pattern), options),
      ),
    )
}

export function deleteCommand(): Command {
  return withKeyOptions(new Command('delete'))
    .description('Delete entries.')
    .argument('[keys...]')
    .option('--match <pattern>', "all keys that match, such as 'user:*' (* ? [abc] \\)")
    .option('--dry-run', 'delete nothing, only count the entries')
    .option('--yes', 'delete what matches without asking')
    .action(async (keys: readonly string[], options: DeleteOptions) => {
      if (keys.length > 0 === (options.match !== undefined))
        throw new CacheError('INVALID_ARGUMENT', 'give either keys or --match')
      await withCache(options, options.region, timeoutOf(options), async ({ client }) => {
        if (options.match === undefined) await deleteNamed(client, keys, options)
        else await deleteMatching(client, options.match, options)
      })
    })
}

/** Prints keys as they arrive, since all of them may not fit into memory. */
async function list(keys: AsyncIterable<string>, options: ListOptions): Promise<void> {
  // The reader has closed the pipe, as `head` does.
  process.stdout.on('error', () => process.exit(EXIT.done))
  const isJson = options.output === 'json'
  // Printed with the first key, so that a scan that fails at once prints nothing.
  const start = `{\n  "region": ${shownJson(options.region)},\n  "keys": [`
  let count = 0
  let isMore = false
  for await (const key of keys) {
    if (count === options.limit && options.all !== true) {
      isMore = true
      break
    }
    await write(isJson ? `${count === 0 ? start : ','}\n    ${shownJson(key)}` : `${shownText(key)}\n`)
    count++
  }
  if (isJson) await write(`${count === 0 ? start : '\n  '}],\n  "more": ${isMore}\n}\n`)
  else if (isMore) report('there are more keys: see --limit and --all')
}

async function write(text: string): Promise<void> {
  if (!process.stdout.write(text)) await once(process.stdout, 'drain')
}

async function deleteNamed(cache: Cache, keys: readonly string[], options: DeleteOptions): Promise<void> {
  const distinct = [...new Set(keys)]
  if (options.dryRun === true) {
    const found = await Promise.all(distinct.map((key) => cache.has(key)))
    printCount(options, found.filter((exists) => exists).length)
  } else {
    printCount(options, await cache.mdelete(distinct))
  }
}

async function deleteMatching(cache: Cache, pattern: string, options: DeleteOptions): Promise<void> {
  if (options.dryRun === true || options.yes !== true) {
    let count = 0
    for await (const _ of cache.scan(pattern)) count++
    if (options.dryRun === true || count === 0) {
      printCount(options, count)
      return
    }
    await confirm(`delete ${entriesText(count)} of the region ${options.region}`, false)
  }
  let deleted = 0
  let keys: string[] = []
  for await (const key of cache.scan(pattern)) {
    keys.push(key)
    if (keys.length < DELETES) continue
    deleted += await cache.mdelete(keys)
    keys = []
  }
  printCount(options, deleted + (await cache.mdelete(keys)))
}

function printCount(options: DeleteOptions, count: number): void {
  const dryRun = options.dryRun === true
  print(
    options,
    { region: options.region, deleted: count, dryRun },
    () => `${entriesText(count)} ${dryRun ? 'would be ' : ''}deleted`,
  )
}
