/** `ringcache backup import`: stores the entries of a file written by `backup export` or by hand. */

import { Option } from 'commander'
import { systemRandom } from '../../../adapters/system/random.ts'
import { decryptedExport } from '../../../admin/export/encrypted-export.ts'
import type { LargeIntegers } from '../../../admin/export/exact-json.ts'
import { Importer, type RequireRegion } from '../../../admin/export/importer.ts'
import { CacheError, toCacheError } from '../../../kernel/errors.ts'
import { settingsIn } from '../../../topology/region-settings.ts'
import { refuseOldEntries } from '../../../topology/sites.ts'
import type { AdminApi, RegionMessage, RegionSettingsMessage } from '../../../wire/services/admin.ts'
import { wholeNumber } from '../../arguments/whole-number.ts'
import type { Command } from '../../command.ts'
import { ClusterCommand, pause, type SharedOptions } from '../../connection/connection.ts'
import { KEYS_OPTION, openStorageKeys } from '../../connection/encryption-keys.ts'
import { EXIT, exitCodeOf } from '../../exit-codes.ts'
import { durationText, entriesText, percent, print, report } from '../../terminal/output.ts'
import { withProgress } from '../../terminal/progress.ts'
import { openSource } from './text-file.ts'
import { type Transfer, withTransfer } from './transfer.ts'

/** Time limit for the client to learn of a new region, which normally takes milliseconds. */
const REGION_KNOWN_MS = 5_000
const ASK_AGAIN_MS = 50

interface ImportCommandOptions extends SharedOptions {
  readonly file: string
  readonly overwrite?: boolean
  readonly dryRun?: boolean
  readonly skipBadLines?: boolean
  readonly createRegions?: boolean
  readonly region?: string
  readonly prefix: string
  readonly into?: string
  readonly rate?: number
  readonly largeIntegers?: LargeIntegers
  readonly encryptionKeys?: string
}

export function importCommand(): Command {
  return new ClusterCommand('import')
    .description('Import entries from an export file. Existing entries are kept by default.')
    .example('--file shop.jsonl --create-regions')
    .option('-f, --file <file>', 'file to read, or - for stdin', '-')
    .option('--overwrite', 'replace existing entries')
    .option('--dry-run', 'show what would be imported without storing it')
    .option('--skip-bad-lines', 'skip and count invalid lines')
    .option('--create-regions', 'create missing regions with their exported settings')
    .option('-r, --region <name>', 'import only the entries of this region')
    .option('--prefix <text>', 'import only keys with this prefix', '')
    .option('--into <region>', 'store all entries in this region')
    .option(...KEYS_OPTION)
    .option('--rate <entries>', 'maximum entries per second', wholeNumber)
    .addOption(
      new Option(
        '--large-integers <form>',
        'store integers beyond 2^53 as BigInts or strings instead of rejecting them',
      ).choices(['bigint', 'text']),
    )
    .action((options: ImportCommandOptions) =>
      withTransfer(options, (transfer) => runImport(options, transfer)),
    )
}

async function runImport(options: ImportCommandOptions, transfer: Transfer): Promise<void> {
  const { client, ports, signal } = transfer
  const source = await openSource(options.file, signal)
  const dryRun = options.dryRun === true
  const createdRegions: string[] = []
  const importer = new Importer(
    client,
    { ...ports, random: systemRandom },
    {
      source: source.name,
      overwrite: options.overwrite === true,
      dryRun,
      skipBadLines: options.skipBadLines === true,
      region: options.region,
      prefix: options.prefix,
      into: options.into,
      perSecond: options.rate,
      largeIntegers: options.largeIntegers,
      signal,
    },
    await regionPreparer(options, transfer, createdRegions),
  )
  const { counts } = importer
  const startMs = ports.clock.monotonicMs()
  let failure: CacheError | undefined
  try {
    const line = (elapsedMs: number): string => {
      const { totalBytes, readBytes } = source
      const done = totalBytes === undefined ? '' : `, ${percent(readBytes, totalBytes)} of ${source.name}`
      return `${counts.lines} lines${done}, ${Math.round((1000 * counts.lines) / elapsedMs)}/s`
    }
    const text = decryptedExport(source.chunks, source.name, () => openStorageKeys(options.encryptionKeys))
    await withProgress(options, line, () => importer.run(text))
  } catch (error) {
    failure = signal.aborted ? new CacheError('ABORTED', 'stopped') : toCacheError(error)
  }
  const durationMs = Math.round(ports.clock.monotonicMs() - startMs)
  const { isCutOff } = counts
  const error = failure?.message ?? null
  print(options, { source: source.name, dryRun, ...counts, createdRegions, durationMs, error }, () => {
    const verb = dryRun ? 'would be stored' : 'stored'
    const rest = [
      [counts.kept, 'already existed and were kept'],
      [counts.expired, 'had expired'],
      [counts.filtered, 'were filtered out by region or prefix'],
      [counts.badLines, 'lines skipped'],
    ] as const
    const parts = rest.filter(([count]) => count > 0).map(([count, what]) => `, ${count} ${what}`)
    return `${entriesText(counts.stored)} ${verb}${parts.join('')}, in ${durationText(durationMs)}`
  })
  for (const problem of counts.problems) report(problem)
  if (failure !== undefined) {
    report(failure.message)
    process.exitCode = exitCodeOf(failure.code)
  } else if (isCutOff) {
    report(
      `${source.name} lacks the closing line {"ringcache":"end",…}: the file is truncated and entries are missing, unless a filter such as grep removed that line`,
    )
    process.exitCode = EXIT.failed
  }
}

/** @param created receives the names of the regions that are created */
async function regionPreparer(
  options: ImportCommandOptions,
  { api, client }: Transfer,
  created: string[],
): Promise<RequireRegion> {
  const { regions } = await api.listRegions({})
  const names = regions.map(({ name }) => name)
  return async (name, exported) => {
    if (options.overwrite !== true)
      refuseOldEntries(name, regions.find((region) => region.name === name)?.sites)
    if (created.includes(name) && names.includes(name) && exported !== undefined) {
      await applyExportedSettings(api, name, exported)
      return true
    }
    if (names.includes(name)) return true
    if (options.createRegions !== true)
      throw new CacheError(
        'UNKNOWN_REGION',
        `there is no region ${JSON.stringify(name)}; the cluster has: ${names.join(', ')}. Use --create-regions, create it with \`ringcache region create\`, or choose another one with --into`,
      )
    if (!created.includes(name)) created.push(name)
    if (options.dryRun === true) return false
    await api.createRegion({ name, group: exported?.group ?? 'default', settings: settingsOf(exported) })
    names.push(name)
    await untilKnown(async () => {
      await client.region(name).has('?')
    })
    return true
  }
}

/**
 * Applies a region's exported settings after this import has already created the region. This is needed if the file's
 * header line, which holds the settings, comes after the region's entries.
 */
async function applyExportedSettings(api: AdminApi, name: string, exported: RegionMessage): Promise<void> {
  const { region } = await api.alterRegion({ name, settings: settingsOf(exported) })
  const group = exported.group ?? 'default'
  if (region.group !== group)
    throw new CacheError(
      'CONFIGURATION',
      `the region ${name} was exported from the placement group ${group}, but the header line with that setting comes after its entries. Drop the region, and import the file with that line first`,
    )
}

async function untilKnown(ask: () => Promise<void>): Promise<void> {
  for (let waitedMs = 0; ; waitedMs += ASK_AGAIN_MS) {
    try {
      return await ask()
    } catch (error) {
      if (toCacheError(error).code !== 'UNKNOWN_REGION' || waitedMs >= REGION_KNOWN_MS) throw error
    }
    await pause(ASK_AGAIN_MS)
  }
}

/** Returns the exported region settings that have the right type. The node does all further validation. */
function settingsOf(exported: RegionMessage | undefined): RegionSettingsMessage | null {
  if (exported === undefined) return null
  const { coherent, ...settings } = settingsIn(exported)
  return coherent === true ? { ...settings, coherent } : settings
}
