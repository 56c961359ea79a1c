/** `ringcache snapshot create|list|show|verify|restore|delete`: backups of the whole cluster (docs/guide/backups.md). */

import { Command } from 'commander'
import { systemClock } from '../../../adapters/system/clock.ts'
import type { BackupManifest } from '../../../backup/backup-manifest.ts'
import type { BackupListing } from '../../../backup/cluster-backups.ts'
import type { RestoreReport } from '../../../backup/restore-run.ts'
import type { Verification } from '../../../backup/verify-run.ts'
import { CacheError } from '../../../kernel/errors.ts'
import type { BackupRunMessage } from '../../../wire/admin.ts'
import { listed } from '../../arguments/listed.ts'
import { size } from '../../arguments/quantities.ts'
import { EXIT } from '../../exit-codes.ts'
import { durationText, percent, print, sizeText } from '../../terminal/output.ts'
import { withoutHidden } from '../../terminal/shown-text.ts'
import { namedValues, table } from '../../terminal/table.ts'
import { type PlaceOptions, withPlace, withRun } from './backup-run.ts'

interface CreateOptions extends PlaceOptions {
  readonly resume?: boolean
  readonly rate?: number
}

interface RestoreOptions extends PlaceOptions {
  readonly region?: readonly string[]
  readonly prefix?: string
  readonly ifNewer?: boolean
  readonly overwrite?: boolean
  readonly dryRun?: boolean
  readonly skipDamaged?: boolean
  readonly rate?: number
}

export function backupCommands(): Command[] {
  return [createCommand(), listCommand(), showCommand(), verifyCommand(), restoreCommand(), deleteCommand()]
}

function createCommand(): Command {
  return withPlace(new Command('create'), 'where to store the backup')
    .description('Back up the whole cluster while it serves.')
    .argument('[name]', 'name of the backup; default: the time, such as 20260131-235959')
    .option('--resume', 'continue an unfinished backup')
    .option('--rate <bytes>', 'most bytes that all nodes together write per second, such as 50mb', size)
    .action(async (given: string | undefined, options: CreateOptions) => {
      const name = given ?? nameOfNow()
      await withRun<BackupManifest>(
        options,
        { action: 'CREATE', name, resume: options.resume === true, bytesPerSecond: options.rate ?? 0 },
        { resume: true },
        progressText,
        (manifest) =>
          print(options, manifest, () => {
            const { entries, rawBytes, storedBytes, startedMs, finishedMs } = manifest
            return `${name}: ${entries} entries, ${sizeText(rawBytes)} in ${sizeText(storedBytes)}, ${durationText(finishedMs - startedMs)}`
          }),
      )
    })
}

function listCommand(): Command {
  return withPlace(new Command('list'), 'where the backups are stored')
    .description('List backups, the newest first.')
    .action(async (options: PlaceOptions) => {
      await withRun<BackupListing[]>(
        options,
        { action: 'LIST' },
        {},
        () => '',
        (listings) => print(options, listings, () => listTable(listings)),
      )
    })
}

function showCommand(): Command {
  return withPlace(new Command('show'), 'where the backups are stored')
    .description('Show the details of a backup.')
    .argument('<name>')
    .action(async (name: string, options: PlaceOptions) => {
      await withRun<BackupManifest>(
        options,
        { action: 'SHOW', name },
        {},
        () => '',
        (manifest) => print(options, manifest, () => describe(manifest)),
      )
    })
}

function verifyCommand(): Command {
  return withPlace(new Command('verify'), 'where the backups are stored')
    .description('Read every byte of a backup and check its counts and checksums.')
    .argument('<name>')
    .option('--rate <bytes>', 'most bytes to read per second, such as 50mb', size)
    .action(async (name: string, options: CreateOptions) => {
      await withRun<Verification>(
        options,
        { action: 'VERIFY', name, bytesPerSecond: options.rate ?? 0 },
        {},
        progressText,
        (found) => {
          print(options, found, () =>
            found.isGood
              ? `${name} is good: ${found.partitions} partitions, ${found.entries} entries, ${sizeText(found.storedBytes)} read`
              : [`${name} is damaged:`, ...found.problems].join('\n'),
          )
          if (!found.isGood) process.exitCode = EXIT.failed
        },
      )
    })
}

function restoreCommand(): Command {
  return withPlace(new Command('restore'), 'where the backup is stored')
    .description(
      'Restore a backup into the cluster, which may have other nodes and partitions. Existing keys are kept by default.',
    )
    .argument('<name>')
    .option('--region <name,...>', 'only these regions', listed)
    .option('--prefix <text>', 'only keys with this prefix')
    .option('--if-newer', 'also replace entries that are older than those in the backup')
    .option('--overwrite', 'replace all existing entries')
    .option('--dry-run', 'write nothing, only report what would be written')
    .option('--skip-damaged', 'skip damaged parts instead of stopping')
    .option('--rate <bytes>', 'most bytes to read per second, such as 50mb', size)
    .action(async (name: string, options: RestoreOptions) => {
      if (options.ifNewer === true && options.overwrite === true)
        throw new CacheError('INVALID_ARGUMENT', 'use either --if-newer or --overwrite, not both')
      const mode = options.overwrite === true ? 'overwrite' : options.ifNewer === true ? 'newer' : 'absent'
      await withRun<RestoreReport>(
        options,
        {
          action: 'RESTORE',
          name,
          mode,
          regions: options.region ?? [],
          prefix: options.prefix ?? '',
          dryRun: options.dryRun === true,
          skipDamaged: options.skipDamaged === true,
          bytesPerSecond: options.rate ?? 0,
        },
        // Safe to repeat.
        {},
        progressText,
        (report) => {
          print(options, report, () => reportText(report))
          if (report.refused > 0 || report.damaged.length > 0) process.exitCode = EXIT.failed
        },
      )
    })
}

function deleteCommand(): Command {
  return withPlace(new Command('delete'), 'where the backup is stored')
    .description('Delete a backup, finished or not.')
    .argument('<name>')
    .action(async (name: string, options: PlaceOptions) => {
      await withRun<object>(
        options,
        { action: 'DELETE', name },
        undefined,
        () => '',
        (result) => print(options, result, () => `${name} is deleted`),
      )
    })
}

function progressText({
  action,
  partitionsDone,
  partitions,
  entries,
  written,
  rawBytes,
  etaMs,
}: BackupRunMessage): string {
  if (partitions === 0) return ''
  const counts = action === 'RESTORE' ? `${entries} entries read, ${written} written` : `${entries} entries`
  const eta = etaMs === undefined ? '' : `, about ${durationText(etaMs)} left`
  return `${percent(partitionsDone, partitions)}: ${partitionsDone} of ${partitions} partitions, ${counts}, ${sizeText(rawBytes)}${eta}`
}

function listTable(listings: readonly BackupListing[]): string {
  return table(
    ['BACKUP', 'STATE', 'CLUSTER', 'STARTED', 'ENTRIES', 'STORED', 'REASON'],
    listings.map(({ name, state, clusterName, startedMs, entries, storedBytes, reason }) => [
      name,
      state,
      clusterName,
      timeText(startedMs),
      entries,
      sizeText(storedBytes),
      reason,
    ]),
  )
}

function describe(manifest: BackupManifest): string {
  const { name, clusterName, clusterId, startedMs, finishedMs, entries, rawBytes, storedBytes } = manifest
  return namedValues([
    ['name', name],
    ['cluster', `${clusterName} (${clusterId}), epoch ${manifest.epochs.join(' to ')}`],
    ['made', `${timeText(startedMs)}, in ${durationText(finishedMs - startedMs)}`],
    [
      'partitions',
      `${manifest.partitions}, in ${manifest.parts.length} parts of ${manifest.nodes.join(', ')}`,
    ],
    ['entries', String(entries)],
    ['bytes', `${sizeText(rawBytes)}, stored in ${sizeText(storedBytes)}`],
    ['regions', manifest.regions.map((region) => region.name).join(', ')],
    ['format', String(manifest.format)],
  ])
}

function reportText(report: RestoreReport): string {
  const { name, dryRun, entries, written, kept, expired, passedOver, refused } = report
  const would = dryRun ? 'would be written' : 'written'
  return [
    `${name}: ${entries} entries read, ${written} ${would}, ${kept} kept as they are, ${expired} expired, ${passedOver} passed over, ${refused} refused`,
    ...report.regions
      .filter((region) => region.written + region.kept > 0 || region.created)
      .map((region) => {
        const created = region.created ? (dryRun ? ', would be created' : ', created') : ''
        return `  ${region.name}: ${region.written} ${would}, ${region.kept} kept${created}`
      }),
    ...(report.applied ?? []).map((count) => `${dryRun ? 'would be applied' : 'applied'}: ${count}`),
    ...report.differences.map(withoutHidden),
    ...report.refusals.map((reason) => `refused: ${reason}`),
    ...report.damaged.map((problem) => `left out: ${problem}`),
  ].join('\n')
}

function timeText(ms: number): string {
  return new Date(ms).toISOString().replace(/\.\d+Z$/, 'Z')
}

function nameOfNow(): string {
  return timeText(systemClock.wallMs()).replace(/[-:Z]/g, '').replace('T', '-')
}
