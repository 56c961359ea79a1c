/** `ringcache region`: lists, creates, alters, clears and drops regions of a running cluster. */

import { InvalidArgumentError, Option } from 'commander'
import type { RegionUsage } from '../../admin/regions.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { roundedSize } from '../../kernel/text/unit-text.ts'
import {
  CHANGEABLE_SETTINGS,
  DEFAULT_SETTINGS,
  formatSetting,
  type GivenSettings,
  type NewRegion,
  REGION_SETTINGS,
  SETTINGS,
  type SettingName,
  settingOf,
} from '../../topology/region-settings.ts'
import { RECORD_STATES } from '../../wire/pending.ts'
import type { RegionMessage } from '../../wire/services/admin.ts'
import { size, timeToLive } from '../arguments/quantities.ts'
import { Command } from '../command.ts'
import { countedStats, regionText, withCache } from '../connection/cache-access.ts'
import { ClusterCommand, type SharedOptions } from '../connection/connection.ts'
import { confirm } from '../terminal/confirmation.ts'
import { entriesText, print, printDeleted, report, silenceText } from '../terminal/output.ts'
import { withProgress } from '../terminal/progress.ts'
import { type Column, table } from '../terminal/table.ts'
import { adviseCommand } from './region-advise.ts'

/** Time limit for clearing one partition, retries included. */
const CLEAR_MS = 30_000

/**
 * The parsed options of a command that takes region settings. The values are untyped here, because the nodes validate
 * them.
 */
type SettingOptions = SharedOptions & Readonly<Record<string, unknown>>

interface DropOptions extends SharedOptions {
  readonly yes?: boolean
  readonly acceptLoss?: boolean
  readonly force?: boolean
}

interface ClearOptions extends SharedOptions {
  readonly dryRun?: boolean
  readonly yes?: boolean
}

const AMOUNTS = {
  size: { argument: '<bytes>', example: ', such as 64mb', parse: size },
  duration: { argument: '<duration>', example: ', such as 30m', parse: timeToLive },
  count: { argument: '<count>', example: '', parse: integer },
}

/**
 * The settings that limit a region's entry count, size and time to live. Tables of regions show these settings before
 * all other settings.
 */
const LIMITS: readonly SettingName[] = ['maxEntries', 'sizeBytes', 'ttlMs']
const OTHERS = REGION_SETTINGS.filter((name) => !LIMITS.includes(name))

export function regionCommand(): Command {
  return new Command('region')
    .description('List, create, alter, clear and drop regions, and see what more memory would buy.')
    .addCommand(listCommand())
    .addCommand(adviseCommand())
    .addCommand(createCommand())
    .addCommand(alterCommand())
    .addCommand(clearCommand())
    .addCommand(dropCommand())
}

function listCommand(): Command {
  return new ClusterCommand('list')
    .description('List the regions with their usage, limits and settings.')
    .clientAction(async (admin, options) => {
      const answer = await admin.regions.list()
      for (const node of answer.missing) report(`${silenceText(node)}; the entries are not counted`)
      print(options, answer, () => listTable(answer))
    })
}

function createCommand(): Command {
  return settingsCommand('create', REGION_SETTINGS)
    .description('Create a region.')
    .example('sessions --size 64mb --ttl 30m')
    .argument('<name>', 'name of the region')
    .option('--group <name>', 'placement group of the region', 'default')
    .clientAction(async (admin, options: SettingOptions, name: string) => {
      const region = await admin.regions.create(name, {
        ...settingsOf(options),
        group: String(options['group']),
      })
      print(options, region, () => regionTable(region))
    })
}

function alterCommand(): Command {
  return settingsCommand('alter', CHANGEABLE_SETTINGS)
    .description('Change the settings of a region. Settings that you omit keep their values.')
    .option('--no-keep-after-loss', 'remove entries that may be outdated after a loss of replicas')
    .example('sessions --size 128mb')
    .argument('<name>', 'name of the region')
    .clientAction(async (admin, options: SettingOptions, name: string) => {
      const region = await admin.regions.alter(name, settingsOf(options))
      print(options, region, () => regionTable(region))
    })
}

function clearCommand(): Command {
  return new ClusterCommand('clear')
    .description(
      'Delete all entries of a region, but keep the region. The command asks for confirmation, and needs --yes if there is no terminal.',
    )
    .example('sessions --dry-run')
    .argument('<name>', 'name of the region')
    .option('--dry-run', 'count the entries without deleting them')
    .option('--yes', 'do not ask for confirmation')
    .action((name: string, options: ClearOptions) =>
      withCache(options, name, CLEAR_MS, async (access) => {
        const dryRun = options.dryRun === true
        const { stats, uncounted } = await countedStats(access, Math.min(options.timeout, CLEAR_MS))
        const { entries } = stats
        const isCounted = uncounted.length === 0
        if (dryRun && !isCounted)
          throw new CacheError(
            'UNAVAILABLE',
            `the entries could not be counted: ${uncounted.join(', ')} did not answer`,
          )
        if (!dryRun && (entries > 0 || !isCounted)) {
          const count = isCounted ? entriesText(entries) : 'all entries'
          await confirm(`delete ${count} from ${regionText(access, name)}`, options.yes === true)
        }
        const clear = (): Promise<number> =>
          withProgress(
            options,
            () => `waiting for the nodes to clear ${name}`,
            () => access.client.clear(),
          )
        printDeleted(options, name, dryRun ? entries : await clear())
      }),
    )
}

function dropCommand(): Command {
  return new ClusterCommand('drop')
    .description(
      'Drop a region and all its entries. The command asks for confirmation, and needs --yes if there is no terminal.',
    )
    .example('sessions --yes')
    .argument('<name>', 'name of the region')
    .option('--yes', 'do not ask for confirmation')
    .option('--accept-loss', 'the same as --yes')
    .option('--force', 'drop it even if its database lacks some of its writes')
    .clientAction(async (admin, options: DropOptions, name: string) => {
      if (options.yes !== true && options.acceptLoss !== true) {
        const { clusterName } = await admin.getStatus()
        await confirm(`drop the region ${name} of the cluster ${clusterName} with all its entries`, false)
      }
      const hasStore = (await admin.regions.get(name))?.write !== undefined
      if (hasStore && options.force !== true) await requireFlushed(options, name)
      await admin.regions.drop(name, { force: hasStore })
      print(options, { name, dropped: true }, () => `${name} was dropped`)
    })
}

function requireFlushed(options: SharedOptions, name: string): Promise<void> {
  return withCache(options, name, CLEAR_MS, async ({ client }) => {
    for (const state of RECORD_STATES)
      for await (const page of client.pendingWrites.list(state))
        if (page.length > 0)
          throw invalidArgument(
            `the database of the region ${name} lacks some of its writes: see \`ringcache store ${state} --region ${name}\`, or add --force to lose them`,
          )
  })
}

function settingsCommand(name: string, settings: readonly SettingName[]): ClusterCommand {
  return settings.reduce((command, one) => command.addOption(optionOf(one)), new ClusterCommand(name))
}

function optionOf(name: SettingName): Option {
  const { flag, summary, values } = SETTINGS[name]
  if (values.kind === 'flag') return new Option(flag, summary)
  if (values.kind === 'choice')
    return new Option(`${flag} <name>`, `${summary}: ${values.choices.join(', ')}`)
  const { argument, example, parse } = AMOUNTS[values.kind]
  const help = `${summary}${example}${values.isLimit ? ', or 0 for no limit' : ''}`
  return new Option(`${flag} ${argument}`, help).argParser(parse)
}

function settingsOf(options: SettingOptions): NewRegion {
  return Object.fromEntries(
    REGION_SETTINGS.map((name) => [SETTINGS[name].option, options[optionOf(name).attributeName()]]),
  )
}

function integer(text: string): number {
  if (!/^\d+$/.test(text)) throw new InvalidArgumentError('The value must be a non-negative integer.')
  return Number(text)
}

function listTable(regions: readonly RegionUsage[]): string {
  return table(
    ['REGION', 'ENTRIES', 'MAX ENTRIES', 'SIZE', 'MAX SIZE', 'TTL', ...otherColumns(regions)],
    regions.map((region) => [
      region.name,
      region.entries ?? '?',
      cellOf(region, 'maxEntries'),
      region.bytes === null ? '?' : roundedSize(region.bytes),
      cellOf(region, 'sizeBytes'),
      cellOf(region, 'ttlMs'),
      ...otherCells(region),
    ]),
  )
}

function regionTable(region: RegionMessage): string {
  return table(
    ['REGION', ...LIMITS.map((name) => SETTINGS[name].column), ...otherColumns([region])],
    [[region.name, ...LIMITS.map((name) => cellOf(region, name)), ...otherCells(region)]],
  )
}

function otherColumns(regions: readonly RegionMessage[]): Column[] {
  // The default of `minInSync` is 1 or 2, depending on the number of copies.
  const usual = { ...DEFAULT_SETTINGS, minInSync: regions.some(({ minInSync }) => minInSync > 1) ? 2 : 1 }
  return [
    ...OTHERS.map((name) => ({ title: SETTINGS[name].column, usual: cellOf(usual, name) })),
    { title: 'GROUP', usual: 'default' },
    { title: 'ID', usual: undefined },
  ]
}

function otherCells(region: RegionMessage): (string | number)[] {
  return [...OTHERS.map((name) => cellOf(region, name)), region.group, region.regionId]
}

function cellOf(region: GivenSettings, name: SettingName): string | number {
  const { values } = SETTINGS[name]
  const value = settingOf(region, name)
  if (values.kind === 'flag') return value ? 'yes' : 'no'
  if (values.kind === 'count' && !values.isLimit) return Number(value)
  return value ? formatSetting(name, value) : 'none'
}
