/** The commands `ringcache key get`, `key set` and `key ttl`. */

import { Option } from 'commander'
import { EntryLines } from '../../../admin/export/entry-line.ts'
import { ReadableValues } from '../../../admin/export/readable-value.ts'
import type { Cache } from '../../../client/cache.ts'
import { keyIdOf } from '../../../client/codecs/encrypted-value.ts'
import type { RawValue } from '../../../client/codecs/raw-value.ts'
import type { SetOptions } from '../../../client/options/client-options.ts'
import { CacheError, invalidArgument } from '../../../kernel/errors.ts'
import { Codec } from '../../../wire/operations.ts'
import { listed } from '../../arguments/listed.ts'
import { entryTimeToLive } from '../../arguments/quantities.ts'
import type { Command } from '../../command.ts'
import { EXIT } from '../../exit-codes.ts'
import { print } from '../../terminal/output.ts'
import { shownJson, shownText } from '../../terminal/shown-text.ts'
import { expiryText, type KeyOptions, RegionCommand, reportMissing, withRegion } from './key-options.ts'
import { readValue, VALUE_HELP } from './typed-value.ts'

interface SetCommandOptions extends KeyOptions {
  readonly text?: boolean
  readonly counter?: boolean
  readonly ttl?: number
  readonly tag?: readonly string[]
  readonly when?: 'absent' | 'present'
}

export function getCommand(): Command {
  return new RegionCommand('get')
    .description(
      'Print the value of a key as JSON. With -o json the command prints the whole entry in the export format. It exits with code 3 if the key does not exist.',
    )
    .example('user:1')
    .argument('<key>', 'key of the entry')
    .cacheAction(async ({ client }, options, key: string) => {
      const entry = await client.getEntry(key)
      if (entry === undefined) {
        reportMissing(key, options.region)
        return
      }
      const line = JSON.parse(new EntryLines().write(options.region, key, entry, true)) as object
      print(options, line, () => {
        const shown = 'value' in line ? line : new ReadableValues().show(entry.value)
        if (shown !== undefined) return shownJson(shown.value)
        const { codec, bytes } = entry.value
        const reason =
          codec === Codec.encrypted
            ? `is encrypted with the key ${shownText(keyIdOf(bytes, 0, bytes.length))}`
            : 'cannot be represented as JSON, or is too large'
        throw new CacheError(
          'SERIALIZATION',
          `the value of ${shownText(key)} ${reason}; -o json shows its stored bytes`,
        )
      })
    })
}

export function setCommand(): Command {
  return new RegionCommand('set')
    .description(
      'Store a value under a key. The command replaces an existing entry, including its tags and time to live.',
    )
    .example('user:1 \'{"name":"Ada"}\' --ttl 30m --tag users', 'greeting hello --text --when absent')
    .argument('<key>', 'key of the entry')
    .argument('<value>', VALUE_HELP)
    .option('--text', 'store the value as a string instead of parsing it as JSON')
    .option(
      '--counter',
      'store a number as a counter; a number that replaces a counter is always stored as one',
    )
    .option(
      '--ttl <duration>',
      'time to live, such as 30m, or never (default: the TTL of the region)',
      entryTimeToLive,
    )
    .option('--tag <name,...>', 'tags of the entry', listed)
    .addOption(
      new Option(
        '--when <state>',
        'store only if the key is in this state, and otherwise exit with code 3',
      ).choices(['absent', 'present']),
    )
    .action(async (key: string, given: string, options: SetCommandOptions) => {
      const value = await readValue(given, options.text)
      if (options.counter === true && typeof value !== 'number')
        throw invalidArgument('the value of a counter must be a number')
      await withRegion(options, ({ client }) => store(client, key, value, options))
    })
}

export function ttlCommand(): Command {
  return new RegionCommand('ttl')
    .description(
      'Show or change the time to live of an entry. The command exits with code 3 if the key does not exist.',
    )
    .example('user:1', 'user:1 2h')
    .argument('<key>', 'key of the entry')
    .argument('[duration]', 'new time to live, such as 30m, or never', entryTimeToLive)
    .cacheAction(async ({ client }, options, key: string, ttlMs: number | undefined) => {
      if (ttlMs !== undefined) await client.expire(key, ttlMs === 0 ? 'never' : ttlMs)
      const left = await client.ttl(key)
      if (left === undefined) {
        reportMissing(key, options.region)
        return
      }
      const known = Number.isFinite(left) ? left : undefined
      print(options, { region: options.region, key, ttlMs: known ?? null }, () => expiryText(known))
    })
}

async function store(
  cache: Cache<RawValue>,
  key: string,
  value: unknown,
  options: SetCommandOptions,
): Promise<void> {
  const { region, counter, ttl, tag, when } = options
  const isCounter = counter === true || (typeof value === 'number' && (await hasCounter(cache, key)))
  const raw = new ReadableValues().read(isCounter ? { value, form: 'counter' } : { value })
  const settings: SetOptions = {
    ...(ttl === undefined ? {} : { ttl: ttl === 0 ? 'never' : ttl }),
    ...(tag === undefined ? {} : { tags: tag }),
  }
  const isStored =
    when === undefined
      ? (await cache.set(key, raw, settings as Omit<SetOptions, 'when'>)) !== undefined
      : (await cache.set(key, raw, { ...settings, when })).ok
  print(options, { region, key, stored: isStored }, () => {
    if (isStored) return `${shownText(key)} was stored`
    return `not stored: ${shownText(key)} ${when === 'absent' ? 'already exists' : 'does not exist'}`
  })
  if (!isStored) process.exitCode = EXIT.failed
}

/**
 * Returns whether the key holds a counter. A number that replaces a counter must be stored as a counter too, because
 * `increment` refuses ordinary numbers.
 */
async function hasCounter(cache: Cache<RawValue>, key: string): Promise<boolean> {
  const value = await cache.get(key)
  return value !== undefined && (value.codec & Codec.mask) === Codec.counter
}
