/** `ringcache region`: lists, creates, alters, clears and drops regions of a running cluster. */

import { InvalidArgumentError } from 'commander'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { type RegionContents, regionContents } from '../../observability/cluster/region-contents.ts'
import { settingsIn } from '../../topology/region-settings.ts'
import type { NodeViewMessage, RegionMessage, RegionSettingsMessage } from '../../wire/admin.ts'
import { RECORD_STATES } from '../../wire/pending.ts'
import { roundedSize, size, timeToLive, typedDuration, typedSize } from '../arguments/quantities.ts'
import { Command } from '../command.ts'
import { countedStats, withCache } from '../connection/cache-access.ts'
import { ClusterCommand, type SharedOptions, withEveryNode } from '../connection/connection.ts'
import { confirm } from '../terminal/confirmation.ts'
import { entriesText, print, printDeleted, report, silenceText } from '../terminal/output.ts'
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
  readonly write?: string
  readonly maxPendingBytes?: number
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
  { title: 'WRITE', usual: 'none' },
  { title: 'PENDING LIMIT', usual: 'none' },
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
  return new ClusterCommand('list')
    .description('List the regions with their usage, limits and settings.')
    .adminAction(async (api, options) => {
      const { regions } = await api.listRegions({})
      const contents = await contentsOf(options, (await api.listNodes({})).nodes)
      const answer = regions.map((region) => {
        const { entries, bytes } = contents?.get(region.name) ?? NONE
        const isKnown = contents !== undefined
        return { ...region, entries: isKnown ? entries : null, bytes: isKnown ? bytes : null }
      })
      print(options, answer, () => listTable(answer))
    })
}

function createCommand(): Command {
  return settingsCommand('create')
    .description('Create a region.')
    .example('sessions --size 64mb --ttl 30m')
    .argument('<name>', 'name of the region')
    .option('--group <name>', 'placement group of the region', 'default')
    .option('--coherent', 'keep near caches coherent: writes wait until cached copies are invalidated')
    .option('--write <mode>', 'write to the database behind the region: through or behind')
    .adminAction(async (api, options: SettingOptions, name: string) => {
      const { region } = await api.createRegion({
        name,
        group: options.group ?? '',
        settings: settingsOf(options),
      })
      print(options, region, () => regionTable(region))
    })
}

function alterCommand(): Command {
  return settingsCommand('alter')
    .description('Change the settings of a region. Settings that you omit keep their values.')
    .example('sessions --size 128mb')
    .argument('<name>', 'name of the region')
    .adminAction(async (api, options: SettingOptions, name: string) => {
      const { region } = await api.alterRegion({ name, settings: settingsOf(options) })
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
          await confirm(`delete ${count} from the region ${name}`, options.yes === true)
        }
        printDeleted(options, name, dryRun ? entries : await access.client.clear())
      }),
    )
}

function dropCommand(): Command {
  return new ClusterCommand('drop')
    .description('Drop a region and all its entries.')
    .example('sessions --accept-loss')
    .argument('<name>', 'name of the region')
    .requiredOption('--accept-loss', 'confirm that all entries of the region are lost')
    .option('--force', 'drop it even if its database lacks some of its writes')
    .adminAction(async (api, options: SharedOptions & { readonly force?: boolean }, name: string) => {
      const { regions } = await api.listRegions({})
      const hasStore = regions.some((region) => region.name === name && region.write !== undefined)
      if (hasStore && options.force !== true) await requireFlushed(options, name)
      await api.dropRegion({ name, force: hasStore })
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

function settingsCommand(name: string): ClusterCommand {
  return new ClusterCommand(name)
    .option('--size <bytes>', 'cluster-wide size limit, such as 2gb, or 0 for no limit', size)
    .option('--entries <count>', 'cluster-wide limit on entries, or 0 for no limit', integer)
    .option('--ttl <duration>', 'default time to live, such as 30m, or 0 for none', timeToLive)
    .option('--policy <name>', 'eviction policy: lru or fifo')
    .option('--durability <level>', 'replicas that must apply a write: one, quorum or all')
    .option('--read <kind>', 'read mode: primary, replica, nearest, majority or linearizable')
    .option('--min-in-sync <count>', 'minimum number of in-sync replicas for quorum writes', integer)
    .option('--max-pending-bytes <bytes>', 'limit on writes that the database does not have yet', size)
}

function settingsOf(options: SettingOptions): RegionSettingsMessage {
  return settingsIn({ ...options, sizeBytes: options.size, maxEntries: options.entries, ttlMs: options.ttl })
}

function integer(text: string): number {
  if (!/^\d+$/.test(text)) throw new InvalidArgumentError('The value must be a non-negative integer.')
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
    region.write ?? 'none',
    limitText(region.maxPendingBytes ?? 0, typedSize),
    group,
    regionId,
  ]
}

function limitText(limit: number, text: (limit: number) => string): string {
  return limit === 0 ? 'none' : text(limit)
}
