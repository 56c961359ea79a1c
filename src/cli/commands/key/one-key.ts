/** `ringcache key get`, `set` and `ttl`. */

import { Command, Option } from 'commander'
import { EntryLines } from '../../../admin/export/entry-line.ts'
import { ReadableValues } from '../../../admin/export/readable-value.ts'
import type { Cache } from '../../../client/cache.ts'
import { keyIdOf } from '../../../client/codecs/encrypted-value.ts'
import type { RawValue } from '../../../client/codecs/raw-value.ts'
import type { SetOptions } from '../../../client/options/client-options.ts'
import { CacheError } from '../../../kernel/errors.ts'
import { Codec } from '../../../wire/operations.ts'
import { listed } from '../../arguments/listed.ts'
import { entryTimeToLive } from '../../arguments/quantities.ts'
import { withCache } from '../../connection/cache-access.ts'
import { EXIT } from '../../exit-codes.ts'
import { print } from '../../terminal/output.ts'
import { shownJson, shownText } from '../../terminal/shown-text.ts'
import { expiryText, type KeyOptions, reportMissing, timeoutOf, withKeyOptions } from './key-options.ts'
import { readStdin, STDIN, typedValue } from './typed-value.ts'

interface SetCommandOptions extends KeyOptions {
  readonly text?: boolean
  readonly counter?: boolean
  readonly ttl?: number
  readonly tag?: readonly string[]
  readonly when?: 'absent' | 'present'
}

export function getCommand(): Command {
  return withKeyOptions(new Command('get'))
    .description('Print the value of a key as JSON. -o json prints the whole entry, as an export does.')
    .argument('<key>')
    .action((key: string, options: KeyOptions) =>
      withCache(options, options.region, timeoutOf(options), async ({ client }) => {
        const entry = await client.getEntry(key)
        if (entry === undefined) {
          reportMissing(key, options.region)
          return
        }
        const line = JSON.parse(new EntryLines().write(options.region, key, entry, true)) as object
        print(options, line, () => {
          if ('value' in line) return shownJson(line.value)
          const { codec, bytes } = entry.value
          const reason =
            codec === Codec.encrypted
              ? `is encrypted with the key ${shownText(keyIdOf(bytes, 0, bytes.length))}`
              : 'has no form in JSON, or is too large for it'
          throw new CacheError(
            'SERIALIZATION',
            `the value of ${shownText(key)} ${reason}; -o json shows its stored bytes`,
          )
        })
      }),
    )
}

export function setCommand(): Command {
  return withKeyOptions(new Command('set'))
    .description('Store a value in place of the entry, its tags and its time to live.')
    .argument('<key>')
    .argument('<value>', `JSON, such as 12, '"text"' or '{"name":"Ada"}'; ${STDIN} reads stdin`)
    .option('--text', 'the value is a string, not JSON')
    .option('--counter', 'store a number as a counter. A number that replaces a counter always is one')
    .option(
      '--ttl <duration>',
      'time to live, such as 30m, or never; default: that of the region',
      entryTimeToLive,
    )
    .option('--tag <name,...>', 'tags of the entry', listed)
    .addOption(new Option('--when <state>', 'store only if the key is so').choices(['absent', 'present']))
    .action(async (key: string, given: string, options: SetCommandOptions) => {
      const text = given === STDIN ? await readStdin() : given
      const value = options.text === true ? text : typedValue(text)
      if (options.counter === true && typeof value !== 'number')
        throw new CacheError('INVALID_ARGUMENT', 'a counter is a number')
      await withCache(options, options.region, timeoutOf(options), ({ client }) =>
        store(client, key, value, options),
      )
    })
}

export function ttlCommand(): Command {
  return withKeyOptions(new Command('ttl'))
    .description('Show when an entry expires, or change it.')
    .argument('<key>')
    .argument('[duration]', 'the new time to live from now on, such as 30m, or never', entryTimeToLive)
    .action((key: string, ttlMs: number | undefined, options: KeyOptions) =>
      withCache(options, options.region, timeoutOf(options), async ({ client }) => {
        if (ttlMs !== undefined) await client.expire(key, ttlMs === 0 ? 'never' : ttlMs)
        const left = await client.ttl(key)
        if (left === undefined) {
          reportMissing(key, options.region)
          return
        }
        const known = Number.isFinite(left) ? left : undefined
        print(options, { region: options.region, key, ttlMs: known ?? null }, () => expiryText(known))
      }),
    )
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
    if (isStored) return `${shownText(key)} is stored`
    return `not stored: ${shownText(key)} ${when === 'absent' ? 'exists already' : 'does not exist'}`
  })
  if (!isStored) process.exitCode = EXIT.failed
}

/** `increment` refuses other numbers, so a counter that is set must stay one. */
async function hasCounter(cache: Cache<RawValue>, key: string): Promise<boolean> {
  const value = await cache.get(key)
  return value !== undefined && (value.codec & Codec.mask) === Codec.counter
}
