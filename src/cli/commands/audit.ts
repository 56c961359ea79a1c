/** `ringcache audit`: checks and shows the audit logs on this machine. It reads files and asks no node. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { Command, InvalidArgumentError, Option } from 'commander'
import { auditFiles, type FileLine, linesOf } from '../../adapters/audit/audit-lines.ts'
import { systemClock } from '../../adapters/system/clock.ts'
import { auditFolderOf } from '../../config/audit.ts'
import { loadClusterConfig } from '../../config/load.ts'
import type { PlainData } from '../../kernel/bounded-details.ts'
import { CacheError } from '../../kernel/errors.ts'
import { isOfKind } from '../../observability/event-log.ts'
import { AUDIT_ACTIONS } from '../../security/audit-actions.ts'
import { type AuditRecord, parseLine } from '../../security/audit-chain.ts'
import { AuditCheck, type AuditFinding, type AuditVerdict } from '../../security/audit-check.ts'
import { listed } from '../arguments/listed.ts'
import { duration } from '../arguments/quantities.ts'
import { wholeNumber } from '../arguments/whole-number.ts'
import { EXIT } from '../exit-codes.ts'
import { print, report } from '../terminal/output.ts'
import { shownText } from '../terminal/shown-text.ts'
import { table } from '../terminal/table.ts'

interface AuditOptions {
  readonly config: string
  readonly output: 'text' | 'json'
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
    .description('Check and show the record of security events and administrative actions.')
    .addCommand(verifyCommand())
    .addCommand(showCommand())
}

function withFolder(command: Command): Command {
  return command
    .argument('[folder]', 'folder of an audit log; default: those of all nodes that run on this machine')
    .option(
      '-c, --config <file>',
      'configuration file that names the folders, if none is given',
      'cluster.yaml',
    )
    .addOption(new Option('-o, --output <form>', 'output format').choices(['text', 'json']).default('text'))
}

function verifyCommand(): Command {
  return withFolder(new Command('verify'))
    .description('Check that no entry was changed, removed or put in between.')
    .option(
      '--last <hash>',
      'hash of an entry that was kept elsewhere: it must be in the log, and proves all entries up to it',
      (text: string) => {
        if (HASH.test(text)) return text.toLowerCase()
        throw new InvalidArgumentError('A hash has 64 hexadecimal digits.')
      },
    )
    .action(async (folder: string | undefined, options: VerifyOptions) => {
      const logs: { folder: string; verdict: AuditVerdict }[] = []
      for (const path of await foldersOf(folder, options)) {
        const check = new AuditCheck(options.last)
        for await (const { bytes, isWhole, place } of entriesOf(path)) check.add(bytes, place, isWhole)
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
          'no entry has the hash that --last names. The log was written anew, or its end was cut off, or the file with this entry was removed because there were too many',
        )
      if (!whole) process.exitCode = EXIT.unsafe
    })
}

function showCommand(): Command {
  return withFolder(new Command('show'))
    .description('List the last entries, in order of time.')
    .option('--since <duration>', 'maximum age of the entries, such as 24h', duration)
    .option(
      '--action <action,...>',
      'only these actions, such as region.dropped, or region for all of that group',
      listed,
    )
    .option('-n, --lines <count>', 'number of newest entries', wholeNumber, 100)
    .action(async (folder: string | undefined, options: ShowOptions) => {
      const { action: actions = [], since, lines } = options
      checkActions(actions)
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
      const entries = found.slice(Math.max(0, found.length - lines))
      print(options, { entries }, () => (entries.length === 0 ? 'no entries' : entriesTable(entries)))
    })
}

interface PlacedLine extends FileLine {
  /** Name of the file and number of the line. */
  readonly place: string
}

async function* entriesOf(folder: string): AsyncGenerator<PlacedLine> {
  for (const name of await auditFiles(folder)) {
    let number = 0
    try {
      for await (const line of linesOf(join(folder, name))) yield { ...line, place: `${name}:${++number}` }
    } catch (error) {
      // The node removed its oldest file meanwhile.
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
      ? `no node of ${file} has an audit log on this machine: name its folder`
      : `there is no audit log in ${given}: name the folder \`audit\` in the data directory of a node`,
  )
}

async function configuredFolders(file: string): Promise<string[]> {
  const { nodes, audit = { fileBytes: 0, files: 0 } } = await loadClusterConfig(file)
  return nodes.map((node) => auditFolderOf(audit, node)).filter((folder) => folder !== undefined)
}

function unreadable(folder: string, error: unknown): CacheError {
  const reason = error instanceof Error ? error.message : String(error)
  return new CacheError('INVALID_ARGUMENT', `the audit log in ${folder} can't be read: ${reason}`, {
    cause: error,
  })
}

/** @throws CacheError INVALID_ARGUMENT when an action does not exist */
function checkActions(actions: readonly string[]): void {
  const known = Object.keys(AUDIT_ACTIONS)
  const wrong = actions.find((action) => !known.some((one) => isOfKind(one, action)))
  if (wrong === undefined) return
  throw new CacheError('INVALID_ARGUMENT', `there is no action ${wrong}; there are ${known.join(', ')}`)
}

function verdictText({
  whole,
  entries,
  first,
  since,
  until,
  end,
  findings,
  lost,
  proven,
}: AuditVerdict): string {
  const lines = [
    `${whole ? 'whole' : 'NOT WHOLE'}: entries ${first} to ${end.sequence} (${entries}), from ${since ?? '-'} to ${until ?? '-'}`,
    ...findings.map(findingText),
    ...(lost === 0
      ? []
      : [`${lost} entries are missing, because the disk was full or hung; entries audit.missing say when`]),
    ...(proven === undefined
      ? []
      : [`the hash of --last is that of entry ${proven}: all entries up to it are proven`]),
    `last hash: ${end.hash}`,
  ]
  return lines.map((line) => `  ${line}`).join('\n')
}

function findingText({ place, kind, first, last, since, until }: AuditFinding): string {
  const between = `between ${since ?? 'the beginning'} and ${until ?? 'the end'}`
  const entries = first === last ? `entry ${first}` : `entries ${first} to ${last}`
  switch (kind) {
    case 'changed':
      return `${place}: ${entries} was changed, or something was put after it, ${between}`
    case 'missing':
      return `${place}: ${entries} ${first === last ? 'is' : 'are'} missing, ${between}`
    case 'no-entry':
      return `${place}: ${entries} is no entry, after ${since ?? 'the beginning'}`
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
