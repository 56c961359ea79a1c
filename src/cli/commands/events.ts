/** `ringcache events tail` and `ringcache cluster events`: the events of all nodes, in order of time. */

import type { ClusterEvent, Events } from '../../admin/events.ts'
import type { SilentNode } from '../../admin/every-node.ts'
import { escapeControlCharacters } from '../../kernel/text/one-line.ts'
import { listed } from '../arguments/listed.ts'
import { duration } from '../arguments/quantities.ts'
import { wholeNumber } from '../arguments/whole-number.ts'
import { Command } from '../command.ts'
import { ClusterCommand, type SharedOptions } from '../connection/connection.ts'
import { EXIT } from '../exit-codes.ts'
import { exitWhenPipeCloses, print, report, silenceText } from '../terminal/output.ts'
import { shownJson } from '../terminal/shown-text.ts'

interface EventOptions extends SharedOptions {
  readonly since?: number
  readonly kind?: readonly string[]
  readonly lines: number
  readonly follow?: boolean
}

export function eventsCommand(): Command {
  return new Command('events')
    .description('Show the events of the nodes.')
    .addCommand(
      listCommand('tail')
        .option('-f, --follow', 'print new events until interrupted')
        .example('--follow --kind snapshot'),
    )
}

/** Creates `ringcache cluster events`, which works like `ringcache events tail` without `--follow`. */
export function clusterEventsCommand(): Command {
  return listCommand('events')
}

function listCommand(name: string): Command {
  return new ClusterCommand(name)
    .description('List the latest events of all nodes in chronological order.')
    .example('--since 10m')
    .option('--since <duration>', 'maximum age of the events, such as 10m', duration)
    .option(
      '--kind <kind,...>',
      'show only these kinds, such as snapshot.failed, or a group, such as snapshot',
      listed,
    )
    .option('-n, --lines <count>', 'number of events to show', wholeNumber, 100)
    .clientAction(async (admin, options: EventOptions) => {
      const wanted = { since: options.since, kinds: options.kind, limit: options.lines }
      if (options.follow === true) await follow(admin.followEvents(wanted), options)
      else show(await admin.getEvents(wanted), options)
    })
}

function show({ events, missing }: Events, options: EventOptions): void {
  print(options, { events, missing }, () =>
    events.length === 0 ? 'no events' : events.map(eventText).join('\n'),
  )
  for (const node of missing) report(silenceText(node))
  if (missing.length > 0) process.exitCode = EXIT.unreachable
}

/** Prints each event on one line, even with JSON output. An unresponsive node is reported only once per outage. */
async function follow(polls: AsyncIterable<Events>, options: EventOptions): Promise<void> {
  exitWhenPipeCloses()
  let silent: readonly SilentNode[] = []
  for await (const { events, missing } of polls) {
    for (const event of events) console.log(options.output === 'json' ? shownJson(event) : eventText(event))
    for (const node of missing) if (!isAmong(node, silent)) report(silenceText(node))
    for (const node of silent) if (!isAmong(node, missing)) report(`${node.nodeId} is reachable again`)
    silent = missing
  }
}

function isAmong({ address }: SilentNode, nodes: readonly SilentNode[]): boolean {
  return nodes.some((node) => node.address === address)
}

function eventText({ timeMs, severity, nodeId, kind, message, count, lastMs }: ClusterEvent): string {
  const again = count === 1 ? '' : ` (${count} times, last ${timeText(lastMs)})`
  return `${timeText(timeMs)}  ${severity.padEnd(7)}  ${nodeId}  ${kind}  ${escapeControlCharacters(message)}${again}`
}

function timeText(ms: number): string {
  return new Date(ms).toISOString()
}
