/** `ringcache region`: lists, creates, alters, clears and drops regions of a running cluster. */

import { Command, InvalidArgumentError } from 'commander'
import { type RegionContents, regionContents } from '../../admin/region-contents.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { NodeViewMessage, RegionMessage, RegionSettingsMessage } from '../../wire/admin.ts'
import { roundedSize, size, timeToLive, typedDuration, typedSize } from '../arguments/quantities.ts'
import { countedStats, withCache } from '../connection/cache-access.ts'
import {
  type SharedOptions,
  withCluster,
  withEveryNode,
  withSharedOptions,
} from '../connection/connection.ts'
import { confirm } from '../terminal/confirmation.ts'
import { entriesText, print, report, silenceText } from '../terminal/output.ts'
import { type Column, table } from '../terminal/table.ts'

/** Time limit for clearing one partition, retries included. */
const CLEAR_MS = 30_000

interface SettingOptions extends SharedOptions {
  readonly group?: string
  readonly size?: number
  readonly entries?: number
  readonly ttl?: number
  readonly policy?: string
  readonly durability?: string
  readonly read?: string
  readonly minInSync?: number
  readonly coherent?: boolean
}

interface ClearOptions extends SharedOptions {
  readonly dryRun?: boolean
  readonly yes?: boolean
}

/** Null: the nodes did not say. */
type FilledRegion = RegionMessage & { readonly [name in keyof RegionContents]: number | null }

const NONE: RegionContents = { entries: 0, bytes: 0 }

const COUNT_COLUMNS: readonly string[] = ['ENTRIES', 'LIMIT', 'SIZE', 'LIMIT']
const SETTING_COLUMNS: readonly (string | Column)[] = [
  'TTL',
  { title: 'POLICY', usual: 'lru' },
  { title: 'DURABILITY', usual: 'quorum' },
  { title: 'READ', usual: 'primary' },
  { title: 'MIN IN SYNC', usual: 1 },
  { title: 'COHERENT', usual: 'no' },
  { title: 'GROUP', usual: 'default' },
  { title: 'ID', usual: undefined },
]

export function regionCommand(): Command {
  return new Command('region')
    .description('List, create, alter, clear and drop regions.')
    .addCommand(listCommand())
    .addCommand(createCommand())
    .addCommand(alterCommand())
    .addCommand(clearCommand())
    .addCommand(dropCommand())
}

function listCommand(): Command {
  return withSharedOptions(new Command('list'))
    .description('List all regions: what is in them, their limits and settings.')
    .action(async (options: SharedOptions) => {
      await withCluster(options, async (api) => {
        const { regions } = await api.listRegions({})
        const contents = await contentsOf(options, (await api.listNodes({})).nodes)
        const answer = regions.map((region) => {
          const { entries, bytes } = contents?.get(region.name) ?? NONE
          const isKnown = contents !== undefined
          return { ...region, entries: isKnown ? entries : null, bytes: isKnown ? bytes : null }
        })
        print(options, answer, () => listTable(answer))
      })
    })
}

function createCommand(): Command {
  return withSettings(new Command('create'))
    .description('Create a region.')
    .argument('<name>')
    .option('--group <name>', 'placement group of the region', 'default')
    .option('--coherent', 'near caches of clients never differ from the cluster; writes wait for them')
    .action(async (name: string, options: SettingOptions) => {
      await withCluster(options, async (api) => {
        const { region } = await api.createRegion({
          name,
          group: options.group ?? '',
          settings: settingsOf(options),
        })
        print(options, region, () => regionTable(region))
      })
    })
}

function alterCommand(): Command {
  return withSettings(new Command('alter'))
    .description('Change settings of a region; the others stay as they are.')
    .argument('<name>')
    .action(async (name: string, options: SettingOptions) => {
      await withCluster(options, async (api) => {
        const { region } = await api.alterRegion({ name, settings: settingsOf(options) })
        print(options, region, () => regionTable(region))
      })
    })
}

function clearCommand(): Command {
  return withSharedOptions(new Command('clear'))
    .description('Delete all entries of a region. The region and its settings stay.')
    .argument('<name>')
    .option('--dry-run', 'delete nothing, only count the entries')
    .option('--yes', 'do not ask')
    .action((name: string, options: ClearOptions) =>
      withCache(options, name, CLEAR_MS, async (access) => {
        const dryRun = options.dryRun === true
        const { stats, uncounted } = await countedStats(access, Math.min(options.timeout, CLEAR_MS))
        const { entries } = stats
        const isCounted = uncounted.length === 0
        if (dryRun && !isCounted)
          throw new CacheError('UNAVAILABLE', `not counted: no answer from ${uncounted.join(', ')}`)
        if (!dryRun && (entries > 0 || !isCounted)) {
          const all = !isCounted
            ? 'all entries'
            : entries === 1
              ? 'the only entry'
              : `all ${entriesText(entries)}`
          await confirm(`delete ${all} of the region ${name}`, options.yes === true)
        }
        const deleted = dryRun ? entries : await access.client.clear()
        print(
          options,
          { region: name, deleted, dryRun },
          () => `${entriesText(deleted)} ${dryRun ? 'would be ' : ''}deleted`,
        )
      }),
    )
}

function dropCommand(): Command {
  return withSharedOptions(new Command('drop'))
    .description('Drop a region and all its entries.')
    .argument('<name>')
    .requiredOption('--accept-loss', 'confirm that all its entries are lost')
    .action(async (name: string, options: SharedOptions) => {
      await withCluster(options, async (api) => {
        await api.dropRegion({ name })
        print(options, { name, dropped: true }, () => `${name} is dropped`)
      })
    })
}

function withSettings(command: Command): Command {
  return withSharedOptions(command)
    .option('--size <bytes>', 'size limit in the whole cluster, such as 2gb; 0: no limit', size)
    .option('--entries <count>', 'most entries in the whole cluster; 0: no limit', integer)
    .option(
      '--ttl <duration>',
      'time to live of entries written without one, such as 30m; 0: none',
      timeToLive,
    )
    .option('--policy <name>', 'lru or fifo')
    .option('--durability <level>', 'one, quorum or all')
    .option('--read <kind>', 'primary, replica, nearest, majority or linearizable')
    .option('--min-in-sync <count>', 'fewest replicas in sync for quorum writes', integer)
}

function settingsOf(options: SettingOptions): RegionSettingsMessage {
  const { size, entries, ttl, policy, durability, read, minInSync, coherent } = options
  return {
    ...(size === undefined ? {} : { sizeBytes: size }),
    ...(entries === undefined ? {} : { maxEntries: entries }),
    ...(ttl === undefined ? {} : { ttlMs: ttl }),
    ...(policy === undefined ? {} : { policy }),
    ...(durability === undefined ? {} : { durability }),
    ...(read === undefined ? {} : { read }),
    ...(minInSync === undefined ? {} : { minInSync }),
    ...(coherent === undefined ? {} : { coherent }),
  }
}

function integer(text: string): number {
  if (!/^\d+$/.test(text)) throw new InvalidArgumentError('use a whole number')
  return Number(text)
}

/**
 * Asks the nodes that are primary of something, because the others count no entries. Returns undefined if one of them
 * does not answer: that is no reason to hide the regions.
 */
async function contentsOf(
  options: SharedOptions,
  nodes: readonly NodeViewMessage[],
): Promise<ReadonlyMap<string, RegionContents> | undefined> {
  const counting = nodes.filter(({ primaries }) => primaries > 0).map(({ nodeId }) => nodeId)
  let contents: ReadonlyMap<string, RegionContents> | undefined
  await withEveryNode(options, async (every) => {
    await every.find()
    try {
      const { answers, missing } = await every.ask('getMetrics', ({ nodeId }) =>
        counting.includes(nodeId) ? {} : undefined,
      )
      // Sums that lack nodes would mislead.
      if (missing.length === 0) contents = regionContents(answers)
      for (const node of missing) report(`${silenceText(node)}; the entries are not counted`)
    } catch (error) {
      if (!(error instanceof CacheError)) throw error
      report(`the entries are not counted: ${error.message}`)
    }
  })
  return contents
}

function listTable(regions: readonly FilledRegion[]): string {
  return table(
    ['REGION', ...COUNT_COLUMNS, ...SETTING_COLUMNS],
    regions.map((region) => [
      region.name,
      region.entries ?? '?',
      limitText(region.maxEntries, String),
      region.bytes === null ? '?' : roundedSize(region.bytes),
      limitText(region.sizeBytes, typedSize),
      ...settingCells(region),
    ]),
  )
}

function regionTable(region: RegionMessage): string {
  return table(
    ['REGION', 'MOST ENTRIES', 'MOST BYTES', ...SETTING_COLUMNS],
    [
      [
        region.name,
        limitText(region.maxEntries, String),
        limitText(region.sizeBytes, typedSize),
        ...settingCells(region),
      ],
    ],
  )
}

function settingCells(region: RegionMessage): (string | number)[] {
  const { ttlMs, policy, durability, read, minInSync, coherent, group, regionId } = region
  return [
    limitText(ttlMs, typedDuration),
    policy,
    durability,
    read,
    minInSync,
    coherent === true ? 'yes' : 'no',
    group,
    regionId,
  ]
}

function limitText(limit: number, text: (limit: number) => string): string {
  return limit === 0 ? 'none' : text(limit)
}
