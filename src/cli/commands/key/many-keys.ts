/** The commands `ringcache key list` and `ringcache key delete`. */

import { once } from 'node:events'
import { invalidArgument } from '../../../kernel/errors.ts'
import { wholeNumber } from '../../arguments/whole-number.ts'
import type { Command } from '../../command.ts'
import { type CacheAccess, regionText } from '../../connection/cache-access.ts'
import { confirm } from '../../terminal/confirmation.ts'
import { entriesText, exitWhenPipeCloses, printDeleted, report } from '../../terminal/output.ts'
import { withProgress } from '../../terminal/progress.ts'
import { shownJson, shownText } from '../../terminal/shown-text.ts'
import { type KeyOptions, PATTERN_HELP, RegionCommand, withRegion } from './key-options.ts'

const LIMIT = 1000
/** The number of keys that are deleted per call. */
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
  return new RegionCommand('list')
    .description('List keys in no particular order.')
    .example("'user:*' --region sessions")
    .argument('[pattern]', PATTERN_HELP, '*')
    .option('-n, --limit <count>', 'maximum number of keys to list', wholeNumber, LIMIT)
    .option('--all', 'list all keys')
    .cacheAction(({ client }, options: ListOptions, pattern: string) => list(client.scan(pattern), options))
}

export function deleteCommand(): Command {
  return new RegionCommand('delete')
    .description(
      'Delete entries by key or by pattern. In a region with a store, the rows stay in the database. With --match the command asks for confirmation, and needs --yes if there is no terminal.',
    )
    .example('user:1 user:2', "--match 'user:*' --dry-run")
    .argument('[keys...]', 'keys to delete')
    .option('--match <pattern>', `delete all keys that match this ${PATTERN_HELP}`)
    .option('--dry-run', 'count the entries without deleting them')
    .option('--yes', 'do not ask for confirmation')
    .action(async (keys: readonly string[], options: DeleteOptions) => {
      if (keys.length > 0 === (options.match !== undefined))
        throw invalidArgument('pass either keys or --match')
      await withRegion(options, async (access) => {
        if (options.match === undefined) await deleteNamed(access, keys, options)
        else await deleteMatching(access, options.match, options)
      })
    })
}

/** Prints keys as they arrive, because the whole list may not fit into memory. */
async function list(keys: AsyncIterable<string>, options: ListOptions): Promise<void> {
  exitWhenPipeCloses()
  const isJson = options.output === 'json'
  // The opening of the JSON output is printed together with the first key, so that a scan that fails at once prints
  // nothing.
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
  else if (isMore) report('there are more keys: use --limit or --all to list them')
}

async function write(text: string): Promise<void> {
  if (!process.stdout.write(text)) await once(process.stdout, 'drain')
}

async function deleteNamed(
  { client: cache }: CacheAccess,
  keys: readonly string[],
  options: DeleteOptions,
): Promise<void> {
  const distinct = [...new Set(keys)]
  if (options.dryRun === true) {
    const found = await Promise.all(distinct.map((key) => cache.has(key)))
    printDeleted(options, options.region, found.filter((exists) => exists).length)
  } else {
    printDeleted(options, options.region, await cache.evictMany(distinct))
  }
}

async function deleteMatching(access: CacheAccess, pattern: string, options: DeleteOptions): Promise<void> {
  const cache = access.client
  if (options.dryRun === true || options.yes !== true) {
    let count = 0
    await withProgress(
      options,
      () => `searching: ${entriesText(count)} found`,
      async () => {
        for await (const _ of cache.scan(pattern)) count++
      },
    )
    if (options.dryRun === true || count === 0) {
      printDeleted(options, options.region, count)
      return
    }
    await confirm(`delete ${entriesText(count)} from ${regionText(access, options.region)}`, false)
  }
  let deleted = 0
  let keys: string[] = []
  await withProgress(
    options,
    () => `deleting: ${entriesText(deleted)} deleted`,
    async () => {
      for await (const key of cache.scan(pattern)) {
        keys.push(key)
        if (keys.length < DELETES) continue
        deleted += await cache.evictMany(keys)
        keys = []
      }
    },
  )
  printDeleted(options, options.region, deleted + (await cache.evictMany(keys)))
}
