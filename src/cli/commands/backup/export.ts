/** `ringcache backup export`: writes all live entries as lines of JSON (docs/reference/export.md). */

import { encryptedWriter } from '../../../admin/export/encrypted-export.ts'
import { Exporter } from '../../../admin/export/exporter.ts'
import { CacheError, toCacheError } from '../../../kernel/errors.ts'
import type { RegionMessage } from '../../../wire/services/admin.ts'
import { listed } from '../../arguments/listed.ts'
import { wholeNumber } from '../../arguments/whole-number.ts'
import type { Command } from '../../command.ts'
import { ClusterCommand, type SharedOptions } from '../../connection/connection.ts'
import { KEYS_OPTION, openStorageKeys } from '../../connection/encryption-keys.ts'
import { durationText, entriesText, percent, report, sizeText } from '../../terminal/output.ts'
import { withProgress } from '../../terminal/progress.ts'
import { shownJson } from '../../terminal/shown-text.ts'
import { openTarget } from './text-file.ts'
import { type Transfer, withTransfer } from './transfer.ts'

interface ExportCommandOptions extends SharedOptions {
  readonly region?: readonly string[]
  readonly prefix: string
  readonly file: string
  readonly replace?: boolean
  readonly rate?: number
  readonly meta?: boolean
  readonly encrypt?: boolean
  readonly encryptionKeys?: string
}

export function exportCommand(): Command {
  return new ClusterCommand('export')
    .description('Export all live entries as JSON Lines. `ringcache backup import` reads this format.')
    .example('--file shop.jsonl', '--region sessions --prefix user:')
    .option('-r, --region <name,...>', 'export only these regions', listed)
    .option('--prefix <text>', 'export only keys with this prefix', '')
    .option('-f, --file <file>', 'file to write, or - for stdout', '-')
    .option('--replace', 'replace an existing file')
    .option('--rate <entries>', 'maximum entries per second', wholeNumber)
    .option('--encrypt', 'encrypt the file with the first encryption key')
    .option(...KEYS_OPTION)
    .option('--meta', "include each entry's version and creation time, which an import does not restore")
    .action((options: ExportCommandOptions) =>
      withTransfer(options, (transfer) => runExport(options, transfer)),
    )
}

async function runExport(options: ExportCommandOptions, transfer: Transfer): Promise<void> {
  const { api, client, ports, signal } = transfer
  const { clusterName } = await api.status({})
  const regions = chosen((await api.listRegions({})).regions, options.region)
  const copies = regions.flatMap(({ name, write }) => (write === undefined ? [] : [name]))
  if (copies.length > 0)
    report(`only the settings of ${copies.join(', ')} are exported: the database has the rows`)
  const sealer =
    options.encrypt === true ? await (await openStorageKeys(options.encryptionKeys)).newSealer() : undefined
  const target = await openTarget(options.file, options.replace === true)
  const exporter = new Exporter(
    client,
    ports,
    {
      cluster: clusterName,
      regions,
      prefix: options.prefix,
      perSecond: options.rate,
      withMeta: options.meta === true,
      signal,
    },
    sealer === undefined
      ? (text) => target.write(text)
      : encryptedWriter(sealer, (text) => target.write(text)),
  )
  const { counts } = exporter
  const startMs = ports.clock.monotonicMs()
  try {
    const total = options.prefix === '' ? await entriesIn(transfer, regions) : undefined
    await withProgress(
      options,
      (elapsedMs) => progress(exporter, total, elapsedMs),
      () => exporter.run(),
    )
    await target.finish()
  } catch (error) {
    await target.abandon()
    const { code, message } = toCacheError(error)
    if (signal.aborted) throw new CacheError('ABORTED', `stopped after ${counts.entries} entries`)
    throw new CacheError(code, `${message}\nthe export failed after ${counts.entries} entries`, {
      cause: error,
    })
  }
  const durationMs = Math.round(ports.clock.monotonicMs() - startMs)
  const { entries, bytes, gone } = counts
  const names = regions.map(({ name }) => name)
  const summary =
    options.output === 'json'
      ? shownJson({ file: options.file, regions: names, entries, bytes, gone, durationMs }, 2)
      : `${entriesText(entries)} of ${names.join(', ')} written, ${sizeText(bytes)} in ${durationText(durationMs)}`
  // Print the summary to stderr if stdout carries the exported entries.
  if (options.file === '-') console.error(summary)
  else console.log(summary)
}

/** @throws CacheError UNKNOWN_REGION naming the existing regions */
function chosen(
  all: readonly RegionMessage[],
  names: readonly string[] | undefined,
): readonly RegionMessage[] {
  if (names === undefined) return all
  return [...new Set(names)].map((name) => {
    const region = all.find((one) => one.name === name)
    if (region !== undefined) return region
    const others = all.map((one) => one.name).join(', ')
    throw new CacheError('UNKNOWN_REGION', `there is no region ${JSON.stringify(name)}; use one of ${others}`)
  })
}

/** Estimates the number of entries to export. The number is approximate, because entries change during the export. */
async function entriesIn({ client }: Transfer, regions: readonly RegionMessage[]): Promise<number> {
  const stats = await Promise.all(
    regions.flatMap(({ name, write }) => (write === undefined ? [client.region(name).stats()] : [])),
  )
  return stats.reduce((sum, { entries }) => sum + entries, 0)
}

function progress({ counts }: Exporter, total: number | undefined, elapsedMs: number): string {
  const { entries, bytes, region } = counts
  const pace = Math.round((1000 * entries) / elapsedMs)
  const known = total === undefined || total < entries ? undefined : total
  const of = known === undefined ? '' : ` of about ${known} (${percent(entries, known)})`
  const left =
    known === undefined || pace === 0 ? '' : `, about ${durationText((1000 * (known - entries)) / pace)} left`
  return `${entries}${of} entries, ${sizeText(bytes)}, ${pace}/s, in region ${region}${left}`
}
