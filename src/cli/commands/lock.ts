/** `ringcache lock`: shows who has which lock, and takes locks from their holders. */

import { Command, InvalidArgumentError } from 'commander'
import { fencingToken, type ListedLock } from '../../wire/locks.ts'
import { withCache } from '../connection/cache-access.ts'
import { EXIT } from '../exit-codes.ts'
import { durationText, print, report } from '../terminal/output.ts'
import { shownText } from '../terminal/shown-text.ts'
import { table } from '../terminal/table.ts'
import { type KeyOptions, timeoutOf, withKeyOptions } from './key/key-options.ts'

interface BreakOptions extends KeyOptions {
  readonly token?: bigint
}

export function lockCommand(): Command {
  return new Command('lock')
    .description('List locks, and take them from their holders.')
    .addCommand(listCommand())
    .addCommand(breakCommand())
}

function listCommand(): Command {
  return withKeyOptions(new Command('list'))
    .description('List the locks of a region that somebody has.')
    .action((options: KeyOptions) =>
      withCache(options, options.region, timeoutOf(options), async ({ client }) => {
        const locks = (await client.locks.list()).sort((a, b) => (a.key < b.key ? -1 : 1))
        print(options, { region: options.region, locks: locks.map(described) }, () => lockTable(locks))
      }),
    )
}

function breakCommand(): Command {
  return withKeyOptions(new Command('break'))
    .description(
      'Give a lock to the next client, though its holder has not released it. The holder learns of it when it extends the lock, and may still work until then.',
    )
    .argument('<key>')
    .option('--token <number>', 'only if this is still the fencing token of the holder', tokenNumber)
    .action((key: string, options: BreakOptions) =>
      withCache(options, options.region, timeoutOf(options), async ({ client }) => {
        const lock = await client.locks.find(key)
        const isMeant =
          lock !== undefined && (options.token === undefined || fencingToken(lock.token) === options.token)
        const isBroken = isMeant && (await client.locks.break(lock))
        if (!isBroken) {
          const whom = options.token === undefined ? 'nobody' : `nobody with the token ${options.token}`
          report(`${whom} has the lock ${shownText(key)} of the region ${options.region}`)
          process.exitCode = EXIT.failed
          return
        }
        print(
          options,
          { region: options.region, ...described(lock) },
          () => `${shownText(key)} is free again`,
        )
      }),
    )
}

function described(lock: ListedLock): object {
  const { key, token, leftMs, waiting, holder } = lock
  return { key, fencingToken: String(fencingToken(token)), leftMs, waiting, client: holder.client }
}

function lockTable(locks: readonly ListedLock[]): string {
  if (locks.length === 0) return 'nobody has a lock'
  return table(
    ['KEY', 'TOKEN', 'ENDS IN', 'WAITING'],
    locks.map(({ key, token, leftMs, waiting }) => [
      shownText(key),
      String(fencingToken(token)),
      durationText(leftMs),
      String(waiting),
    ]),
  )
}

function tokenNumber(text: string): bigint {
  if (/^\d{1,20}$/.test(text)) return BigInt(text)
  throw new InvalidArgumentError('Give the number that `ringcache lock list` shows.')
}
