/** The inspection commands `ringcache key hot`, `key big`, `slow` and `client list`. */

import { InvalidArgumentError, Option } from 'commander'
import type { Admin } from '../../admin/admin.ts'
import type { SilentNode } from '../../admin/every-node.ts'
import { typedDuration } from '../../kernel/text/unit-text.ts'
import { callText } from '../../wire/operation-names.ts'
import { HOT_WINDOW_MS_MAX, type KeyMessage, type SlowCause } from '../../wire/services/admin-inspection.ts'
import { duration } from '../arguments/quantities.ts'
import { wholeNumber } from '../arguments/whole-number.ts'
import { Command } from '../command.ts'
import { ClusterCommand, type SharedOptions } from '../connection/connection.ts'
import { EXIT } from '../exit-codes.ts'
import { durationText, percent, print, report, silenceText, sizeText, timeText } from '../terminal/output.ts'
import { withProgress } from '../terminal/progress.ts'
import { shownText } from '../terminal/shown-text.ts'
import { table } from '../terminal/table.ts'

interface ListOptions extends SharedOptions {
  readonly region?: string
  readonly limit: number
}

interface HotOptions extends ListOptions {
  readonly window: number
  readonly threshold?: number
}

interface Listing {
  readonly json: object
  readonly missing: readonly SilentNode[]
  text(): string
}

const CAUSES: Readonly<Record<SlowCause, string>> = {
  stall: 'the node stalled',
  size: 'large value',
  queue: 'behind other calls',
  replicas: 'waited for replicas',
  work: 'its own work',
}

export function hotKeysCommand(): Command {
  return inRegions(listing('hot', hotKeys))
    .description(
      'List the keys with the most requests. The rates are estimates, and include hits in near caches.',
    )
    .example('--window 5m --threshold 1000')
    .addOption(windowOption())
    .option('--threshold <count>', 'show only keys with so many requests per minute', wholeNumber)
}

export function bigKeysCommand(): Command {
  return inRegions(listing('big', bigKeys))
    .description(
      'List the biggest values, at most 100 of each region and node. The nodes keep serving while they search.',
    )
    .example('--region default --limit 5')
}

export function slowCommand(): Command {
  return inRegions(listing('slow', slowCalls))
    .description('List the latest calls that took a node 10 ms or longer, and why.')
    .example('--limit 50')
}

export function clientCommand(): Command {
  const list = listing('list', clients).description('List the connected clients, the busiest first.')
  return new Command('client').description('Show the clients of the cluster.').addCommand(list)
}

function listing<Options extends ListOptions>(
  name: string,
  list: (admin: Admin, options: Options) => Promise<Listing>,
): Command {
  return new ClusterCommand(name)
    .option('-n, --limit <count>', 'number of rows to show', wholeNumber, 20)
    .clientAction(async (admin, options: Options) => {
      const { json, missing, text } = await list(admin, options)
      print(options, { ...json, missing }, text)
      for (const silent of missing) report(silenceText(silent))
      if (missing.length > 0) process.exitCode = EXIT.unreachable
    })
}

function inRegions(command: Command): Command {
  return command.option('-r, --region <name>', 'show only this region')
}

function windowOption(): Option {
  return new Option('--window <duration>', 'time to look back, from 1s to 1h')
    .argParser((text) => {
      const ms = duration(text)
      if (ms < 1000 || ms > HOT_WINDOW_MS_MAX) throw new InvalidArgumentError('Give 1s to 1h.')
      return ms
    })
    .default(60_000, '1m')
}

async function hotKeys(admin: Admin, options: HotOptions): Promise<Listing> {
  const { region, window: windowMs, threshold, limit } = options
  const keys = await admin.getHotKeys({ region, timeWindow: windowMs, threshold, limit })
  const { missing } = keys
  const rows = keys.map((one) => [
    keyText(one),
    one.region,
    Math.ceil(one.perMinute),
    percent(one.writesPerMinute, one.perMinute),
    percent(one.nearHitsPerMinute, one.perMinute),
    one.nodeId,
    shownText(one.client),
  ])
  const head = ['KEY', 'REGION', 'PER MINUTE', 'WRITES', 'NEAR HITS', 'NODE', 'TOP CLIENT']
  const none = `no hot keys in the last ${typedDuration(windowMs)}`
  return { json: { keys }, missing, text: () => (rows.length === 0 ? none : table(head, rows)) }
}

async function bigKeys(admin: Admin, options: ListOptions): Promise<Listing> {
  const { region, limit } = options
  const keys = await withProgress(
    options,
    () => 'waiting for the nodes to search their entries',
    () => admin.getBigKeys({ region, limit }),
  )
  const rows = keys.map((one) => [keyText(one), one.region, sizeText(one.bytes), one.nodeId])
  const text = (): string =>
    rows.length === 0 ? 'no entries' : table(['KEY', 'REGION', 'SIZE', 'NODE'], rows)
  return { json: { keys }, missing: keys.missing, text }
}

async function slowCalls(admin: Admin, { region, limit }: ListOptions): Promise<Listing> {
  const calls = await admin.getSlowCalls({ region, limit })
  const { missing } = calls
  const rows = calls.map((one) => [
    timeText(one.timeMs),
    one.nodeId,
    callText(one),
    one.region,
    keyText(one),
    sizeText(one.bytes),
    shownText(one.client),
    Math.round(one.durationMs),
    `${CAUSES[one.cause]}${one.stalledBy ? ` (${one.stalledBy})` : ''}`,
    one.count,
  ])
  const head = ['TIME', 'NODE', 'OPERATION', 'REGION', 'KEY', 'SIZE', 'CLIENT', 'MS', 'CAUSE', 'TIMES']
  return { json: { calls }, missing, text: () => (rows.length === 0 ? 'no slow calls' : table(head, rows)) }
}

async function clients(admin: Admin, { limit }: ListOptions): Promise<Listing> {
  const shown = await admin.getClients({ limit })
  const { missing, total } = shown
  const rows = shown.map((one) => [
    one.name === '' ? '-' : shownText(one.name),
    shownText(one.address),
    shownText(one.identity),
    one.relay ? 'relayed' : shownText(one.path || 'http2'),
    Math.round(one.perSecond),
    durationText(one.connectedMs),
    shownText(one.relay || '-'),
  ])
  const more = total > shown.length ? `\nand ${total - shown.length} more` : ''
  const head = ['NAME', 'ADDRESS', 'IDENTITY', 'PATH', 'OP/S', 'CONNECTED', 'RELAY']
  const text = (): string => (rows.length === 0 ? 'no clients' : table(head, rows) + more)
  return { json: { clients: shown, total }, missing, text }
}

function keyText({ key, hidden }: KeyMessage): string {
  if (hidden) return '(hidden)'
  return key === '' ? '-' : shownText(key)
}
