/**
 * `ringcache audit`: checks and shows the audit logs on this machine. The command reads the files directly, without
 * contacting a node.
 */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { InvalidArgumentError } from 'commander'
import { auditFiles, type FileLine, linesOf } from '../../adapters/audit/audit-lines.ts'
import { systemClock } from '../../adapters/system/clock.ts'
import { checkKinds } from '../../admin/kinds.ts'
import { auditFolderOf } from '../../config/audit.ts'
import { loadClusterConfig } from '../../config/load.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { PlainData } from '../../kernel/text/bounded-details.ts'
import { isOfKind } from '../../observability/event-log.ts'
import { AUDIT_ACTIONS } from '../../security/audit-actions.ts'
import { type AuditRecord, parseLine } from '../../security/audit-chain.ts'
import { AuditCheck, type AuditFinding, type AuditVerdict } from '../../security/audit-check.ts'
import { listed } from '../arguments/listed.ts'
import { duration } from '../arguments/quantities.ts'
import { wholeNumber } from '../arguments/whole-number.ts'
import { Command } from '../command.ts'
import { EXIT } from '../exit-codes.ts'
import { type OutputOptions, outputOption, print, report } from '../terminal/output.ts'
import { withProgress } from '../terminal/progress.ts'
import { shownText } from '../terminal/shown-text.ts'
import { table } from '../terminal/table.ts'

interface AuditOptions extends OutputOptions {
  readonly config: string
}

interface VerifyOptions extends AuditOptions {
  readonly last?: string
}

interface ShowOptions extends AuditOptions {
  readonly since?: number
  readonly action?: readonly string[]
  readonly lines: number
}

const HASH = /^[0-9a-f]{64}$/i

export function auditCommand(): Command {
  return new Command('audit')
    .description('Verify and read the audit logs on this machine.')
    .addCommand(verifyCommand())
    .addCommand(showCommand())
}

function logCommand(name: string): Command {
  return new Command(name)
    .argument('[folder]', 'folder of an audit log (default: the logs of all nodes on this machine)')
    .option('-c, --config <file>', 'configuration file that names the folders', 'cluster.yaml')
    .addOption(outputOption())
}

function verifyCommand(): Command {
  return logCommand('verify')
    .description(
      'Check that no audit entry was changed, removed or inserted. The command exits with code 4 if a log is not intact.',
    )
    .example('', 'data/node1/audit')
    .option(
      '--last <hash>',
      'hash of an entry that you stored elsewhere; it must be in the log, and it authenticates all entries up to that one',
      (text: string) => {
        if (HASH.test(text)) return text.toLowerCase()
        throw new InvalidArgumentError('The hash must have 64 hexadecimal digits.')
      },
    )
    .action(async (folder: string | undefined, options: VerifyOptions) => {
      const logs: { folder: string; verdict: AuditVerdict }[] = []
      for (const path of await foldersOf(folder, options)) {
        const check = new AuditCheck(options.last)
        await withProgress(
          options,
          () => `checking ${path}`,
          async () => {
            for await (const { bytes, isWhole, place } of entriesOf(path)) check.add(bytes, place, isWhole)
          },
        )
        logs.push({ folder: path, verdict: check.verdict })
      }
      const isProven = options.last === undefined || logs.some(({ verdict }) => verdict.proven !== undefined)
      const whole = isProven && logs.every(({ verdict }) => verdict.whole)
      const answer = { whole, logs: logs.map(({ folder: path, verdict }) => ({ folder: path, ...verdict })) }
      print(options, answer, () =>
        logs.map(({ folder: path, verdict }) => `${path}\n${verdictText(verdict)}`).join('\n\n'),
      )
      if (!isProven)
        report(
          'no entry has the hash given with --last. The log was rewritten or truncated, or the file with that entry was removed by log rotation',
        )
      if (!whole) process.exitCode = EXIT.unsafe
    })
}

function showCommand(): Command {
  return logCommand('show')
    .description('List the latest audit entries in chronological order.')
    .example('--since 24h --action region,access')
    .option('--since <duration>', 'maximum age of the entries, such as 24h', duration)
    .option(
      '--action <action,...>',
      'show only these actions, such as region.dropped, or a group, such as region',
      listed,
    )
    .option('-n, --lines <count>', 'number of entries to show', wholeNumber, 100)
    .action(async (folder: string | undefined, options: ShowOptions) => {
      const { action: actions = [], since, lines } = options
      checkKinds('action', actions, Object.keys(AUDIT_ACTIONS))
      const from = since === undefined ? '' : new Date(systemClock.wallMs() - since).toISOString()
      const found: AuditRecord[] = []
      for (const path of await foldersOf(folder, options)) {
        const newest: AuditRecord[] = []
        for await (const { bytes } of entriesOf(path)) {
          const record = parseLine(Buffer.from(bytes).toString())
          if (record === undefined || record.time < from) continue
          if (actions.length > 0 && !actions.some((one) => isOfKind(record.action, one))) continue
          newest.push(record)
          if (newest.length > 2 * lines) newest.splice(0, newest.length - lines)
        }
        found.push(...newest)
      }
      found.sort((a, b) => a.time.localeCompare(b.time, 'en'))
      const entries = found.slice(-lines)
      print(options, { entries }, () => (entries.length === 0 ? 'no entries' : entriesTable(entries)))
    })
}

interface PlacedLine extends FileLine {
  /** The file name and line number of the audit entry. */
  readonly place: string
}

async function* entriesOf(folder: string): AsyncGenerator<PlacedLine> {
  for (const name of await auditFiles(folder)) {
    let number = 0
    try {
      for await (const line of linesOf(join(folder, name))) yield { ...line, place: `${name}:${++number}` }
    } catch (error) {
      // Skip a missing file, because the node may have removed its oldest file in the meantime.
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw unreadable(folder, error)
    }
  }
}

/** @throws CacheError when there is no audit log */
async function foldersOf(given: string | undefined, { config: file }: AuditOptions): Promise<string[]> {
  const folders = given === undefined ? await configuredFolders(file) : [given]
  const found: string[] = []
  for (const folder of folders) {
    if (!existsSync(folder)) continue
    const files = await auditFiles(folder).catch((error: unknown) => {
      throw unreadable(folder, error)
    })
    if (files.length > 0) found.push(folder)
  }
  if (found.length > 0) return found
  throw new CacheError(
    'INVALID_ARGUMENT',
    given === undefined
      ? `no node of ${file} has an audit log on this machine: pass the folder of the log as an argument`
      : `there is no audit log in ${given}: pass the \`audit\` folder in the data directory of a node`,
  )
}

async function configuredFolders(file: string): Promise<string[]> {
  const { nodes, audit = { fileBytes: 0, files: 0 } } = await loadClusterConfig(file)
  return nodes.map((node) => auditFolderOf(audit, node)).filter((folder) => folder !== undefined)
}

function unreadable(folder: string, error: unknown): CacheError {
  const reason = error instanceof Error ? error.message : String(error)
  return new CacheError('INVALID_ARGUMENT', `the audit log in ${folder} cannot be read: ${reason}`, {
    cause: error,
  })
}

function verdictText(verdict: AuditVerdict): string {
  const { whole, entries, first, since, until, end, findings, lost, proven } = verdict
  const lines = [
    `${whole ? 'intact' : 'NOT INTACT'}: entries ${first} to ${end.sequence} (${entries}), from ${since ?? '-'} to ${until ?? '-'}`,
    ...findings.map(findingText),
    ...(lost === 0
      ? []
      : [
          `${lost} entries are missing because the disk was full or unresponsive; the audit.missing entries show when`,
        ]),
    ...(proven === undefined
      ? []
      : [`the --last hash matches entry ${proven}: all entries up to it are authentic`]),
    `last hash: ${end.hash}`,
  ]
  return lines.map((line) => `  ${line}`).join('\n')
}

function findingText({ place, kind, first, last, since, until }: AuditFinding): string {
  const between = `between ${since ?? 'the beginning'} and ${until ?? 'the end'}`
  const entries = first === last ? `entry ${first}` : `entries ${first} to ${last}`
  switch (kind) {
    case 'changed':
      return `${place}: ${entries} was changed, or a line was inserted after it, ${between}`
    case 'missing':
      return `${place}: ${entries} ${first === last ? 'is' : 'are'} missing, ${between}`
    case 'no-entry':
      return `${place}: ${entries} is not a valid entry, after ${since ?? 'the beginning'}`
    case 'incomplete':
      return `${place}: the line is incomplete, after ${since ?? 'the beginning'}`
  }
}

function entriesTable(entries: readonly AuditRecord[]): string {
  return table(
    [
      'TIME',
      { title: 'NODE', usual: entries[0]?.node },
      'ACTION',
      'OUTCOME',
      'CALLER',
      { title: 'ADDRESS', usual: undefined },
      'DETAILS',
    ],
    entries.map(({ time, node, action, outcome, caller, address = '-', details = {} }) => [
      time,
      node,
      action,
      outcome,
      caller === undefined ? '-' : shownText(caller.name),
      shownText(address),
      Object.entries(details)
        .map(([name, value]) => `${name}=${valueText(value)}`)
        .join(' '),
    ]),
  )
}

function valueText(value: PlainData): string {
  if (typeof value !== 'string') return JSON.stringify(value)
  return value.includes(' ') ? JSON.stringify(value) : shownText(value)
}
