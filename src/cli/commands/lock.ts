/** `ringcache lock`: lists held locks, and releases them by force. */

import { InvalidArgumentError } from 'commander'
import { type ClientName, fencingToken, type ListedLock } from '../../wire/locks.ts'
import { Command } from '../command.ts'
import { EXIT } from '../exit-codes.ts'
import { durationText, print, report } from '../terminal/output.ts'
import { shownText } from '../terminal/shown-text.ts'
import { table } from '../terminal/table.ts'
import { type KeyOptions, RegionCommand } from './key/key-options.ts'

interface BreakOptions extends KeyOptions {
  readonly token?: bigint
}

export function lockCommand(): Command {
  return new Command('lock')
    .description('List and break locks.')
    .addCommand(listCommand())
    .addCommand(breakCommand())
}

function listCommand(): Command {
  return new RegionCommand('list')
    .description('List the locks that are held in a region, and their holders.')
    .example('--region default')
    .cacheAction(async ({ client }, options) => {
      const locks = (await client.locks.list()).sort((a, b) => (a.key < b.key ? -1 : 1))
      print(options, { region: options.region, locks: locks.map(described) }, () => lockTable(locks))
    })
}

function breakCommand(): Command {
  return new RegionCommand('break')
    .description(
      'Release a lock by force. The holder finds out only when it next extends the lock, and may keep working until then.',
    )
    .example('report:today')
    .argument('<key>', 'key of the lock')
    .option('--token <number>', 'break the lock only if the holder still has this fencing token', tokenNumber)
    .cacheAction(async ({ client }, options: BreakOptions, key: string) => {
      const lock = await client.locks.find(key)
      const isMeant =
        lock !== undefined && (options.token === undefined || fencingToken(lock.token) === options.token)
      const isBroken = isMeant && (await client.locks.break(lock))
      if (!isBroken) {
        const token = options.token === undefined ? '' : ` with the token ${options.token}`
        report(`the lock ${shownText(key)} in the region ${options.region} is not held${token}`)
        process.exitCode = EXIT.failed
        return
      }
      print(options, { region: options.region, ...described(lock) }, () => `${shownText(key)} was released`)
    })
}

function described(lock: ListedLock): object {
  const { key, token, leftMs, waiting, holder, holderName } = lock
  return {
    key,
    fencingToken: String(fencingToken(token)),
    leftMs,
    waiting,
    client: holder.client,
    holder: holderName,
  }
}

function lockTable(locks: readonly ListedLock[]): string {
  if (locks.length === 0) return 'no locks are held'
  return table(
    ['KEY', 'TOKEN', 'ENDS IN', 'WAITING', 'HOLDER'],
    locks.map(({ key, token, leftMs, waiting, holderName }) => [
      shownText(key),
      String(fencingToken(token)),
      durationText(leftMs),
      String(waiting),
      holderText(holderName),
    ]),
  )
}

function holderText(holder: ClientName | undefined): string {
  if (holder === undefined || holder.address === '') return 'unknown'
  const address = shownText(holder.address)
  return holder.name === '' ? address : `${shownText(holder.name)} (${address})`
}

function tokenNumber(text: string): bigint {
  if (/^\d{1,32}$/.test(text)) return BigInt(text)
  throw new InvalidArgumentError('Use the token that `ringcache lock list` shows.')
}
