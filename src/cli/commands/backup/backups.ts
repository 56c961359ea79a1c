/** `ringcache backup create|list|show|verify|restore|delete`: backups of the whole cluster (docs/guide/backups.md). */

import { type BackupManifest, lossOf } from '../../../backup/backup-manifest.ts'
import type { BackupListing } from '../../../backup/cluster-backups.ts'
import type { RestoreReport } from '../../../backup/restore-run.ts'
import { invalidArgument, reportOf } from '../../../kernel/errors.ts'
import type { BackupRunMessage } from '../../../wire/services/admin.ts'
import { listed } from '../../arguments/listed.ts'
import { size } from '../../arguments/quantities.ts'
import type { Command } from '../../command.ts'
import { EXIT } from '../../exit-codes.ts'
import { durationText, entriesText, percent, print, sizeText, timeText } from '../../terminal/output.ts'
import { withoutHidden } from '../../terminal/shown-text.ts'
import { namedValues, table } from '../../terminal/table.ts'
import { backupCommand, type PlaceOptions, readingCommand, withRun } from './backup-run.ts'

interface CreateOptions extends PlaceOptions {
  readonly resume?: boolean
}

interface RestoreOptions extends PlaceOptions {
  readonly region?: readonly string[]
  readonly prefix?: string
  readonly ifNewer?: boolean
  readonly overwrite?: boolean
  readonly dryRun?: boolean
  readonly skipDamaged?: boolean
}

export function backupCommands(): Command[] {
  return [createCommand(), listCommand(), showCommand(), verifyCommand(), restoreCommand(), deleteCommand()]
}

function createCommand(): Command {
  return backupCommand('create')
    .description('Back up the whole cluster while it is running.')
    .example('before-upgrade --to ./backups', '--to s3://my-bucket/daily --rate 50mb')
    .argument('[name]', 'name of the backup (default: the current time, such as 20260131-235959)')
    .option('--resume', 'continue an unfinished backup')
    .option('--rate <bytes>', 'maximum bytes per second for all nodes together, such as 50mb', size)
    .action(async (given: string | undefined, options: CreateOptions) => {
      const { resume } = options
      const manifest = await withRun(
        options,
        (backups, common) => backups.create(given, { ...common, resume }),
        progressText,
      )
      print(options, manifest, () => {
        const { name, entries, rawBytes, storedBytes, startedMs, finishedMs } = manifest
        return `${name}: ${entriesText(entries)}, ${sizeText(rawBytes)} in ${sizeText(storedBytes)}, ${durationText(finishedMs - startedMs)}`
      })
    })
}

function listCommand(): Command {
  return readingCommand('list')
    .description('List the backups, newest first.')
    .example('--from ./backups')
    .action(async (options: PlaceOptions) => {
      const listings = await withRun(options, (backups, common) => backups.list(common))
      print(options, listings, () => listTable(listings))
    })
}

function showCommand(): Command {
  return readingCommand('show')
    .description('Show the details of a backup.')
    .example('before-upgrade --from ./backups')
    .argument('<name>', 'name of the backup')
    .action(async (name: string, options: PlaceOptions) => {
      const manifest = await withRun(options, (backups, common) => backups.show(name, common))
      print(options, manifest, () => describe(manifest))
    })
}

function verifyCommand(): Command {
  return readingCommand('verify')
    .description('Read a whole backup and verify its counts and checksums.')
    .example('before-upgrade --from ./backups')
    .argument('<name>', 'name of the backup')
    .option('--rate <bytes>', 'maximum bytes to read per second, such as 50mb', size)
    .action(async (name: string, options: CreateOptions) => {
      const found = await withRun(options, (backups, common) => backups.verify(name, common), progressText)
      print(options, found, () =>
        found.isGood
          ? `${name} is intact: ${found.partitions} partitions, ${entriesText(found.entries)}, ${sizeText(found.storedBytes)} read`
          : [`${name} is damaged:`, ...found.problems].join('\n'),
      )
      if (!found.isGood) process.exitCode = EXIT.failed
    })
}

function restoreCommand(): Command {
  return readingCommand('restore')
    .description(
      'Restore a backup into the cluster. The cluster may have different nodes and partitions than the one that was backed up. Existing keys are kept by default.',
    )
    .example('before-upgrade --from ./backups --dry-run', 'before-upgrade --from ./backups --overwrite')
    .argument('<name>', 'name of the backup')
    .option('--region <name,...>', 'restore only these regions', listed)
    .option('--prefix <text>', 'restore only keys with this prefix')
    .option('--if-newer', 'also replace entries that are older than those in the backup')
    .option('--overwrite', 'replace all existing entries')
    .option('--dry-run', 'show what would be restored without writing it')
    .option('--skip-damaged', 'skip damaged parts instead of stopping')
    .option('--rate <bytes>', 'maximum bytes to read per second, such as 50mb', size)
    .action(async (name: string, options: RestoreOptions) => {
      if (options.ifNewer === true && options.overwrite === true)
        throw invalidArgument('use either --if-newer or --overwrite, not both')
      const mode = options.overwrite === true ? 'overwrite' : options.ifNewer === true ? 'newer' : 'absent'
      const { region: regions, prefix, dryRun, skipDamaged } = options
      const report = await withRun(
        options,
        (backups, common) =>
          reportOf(backups.restore(name, { ...common, mode, regions, prefix, dryRun, skipDamaged })),
        progressText,
      )
      print(options, report, () => reportText(report))
      if (report.refused > 0 || report.damaged.length > 0) process.exitCode = EXIT.failed
    })
}

function deleteCommand(): Command {
  return backupCommand('delete')
    .description('Delete a finished or unfinished backup.')
    .example('before-upgrade --to ./backups')
    .argument('<name>', 'name of the backup')
    .action(async (name: string, options: PlaceOptions) => {
      const result = await withRun(options, (backups, common) => backups.delete(name, common))
      print(options, result, () => `${name} was deleted`)
    })
}

function progressText(run: BackupRunMessage): string {
  const { action, partitionsDone, partitions, entries, written, rawBytes, etaMs } = run
  if (partitions === 0) return ''
  const counts =
    action === 'RESTORE' ? `${entriesText(entries)} read, ${written} written` : `${entriesText(entries)}`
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
    ['entries', [entries, lossOf(manifest) ?? []].flat().join('; ')],
    ['bytes', `${sizeText(rawBytes)}, stored in ${sizeText(storedBytes)}`],
    ['regions', manifest.regions.map((region) => region.name).join(', ')],
    ['format', String(manifest.format)],
  ])
}

function reportText(report: RestoreReport): string {
  const { name, dryRun, entries, written, kept, expired, passedOver, refused } = report
  const would = dryRun ? 'would be written' : 'written'
  return [
    `${name}: ${entriesText(entries)} read, ${written} ${would}, ${kept} kept, ${expired} expired, ${passedOver} filtered out, ${refused} refused`,
    ...report.regions
      .filter((region) => region.written + region.kept > 0 || region.created)
      .map((region) => {
        const created = region.created ? (dryRun ? ', would be created' : ', created') : ''
        return `  ${region.name}: ${region.written} ${would}, ${region.kept} kept${created}`
      }),
    ...(report.applied ?? []).map((count) => `${dryRun ? 'would be applied' : 'applied'}: ${count}`),
    ...report.differences.map(withoutHidden),
    ...report.refusals.map((reason) => `refused: ${reason}`),
    ...report.damaged.map((problem) => `skipped: ${problem}`),
  ].join('\n')
}
