/** `ringcache events tail` and `ringcache cluster events`: the events of all nodes, in order of time. */

import type { EveryNode, SilentNode } from '../../admin/every-node.ts'
import { CacheError } from '../../kernel/errors.ts'
import { onOneLine } from '../../kernel/one-line.ts'
import { EventFeed } from '../../observability/cluster/event-feed.ts'
import { EVENT_KINDS } from '../../observability/event-kinds.ts'
import type { EventMessage } from '../../wire/admin-observability.ts'
import { checkKinds } from '../arguments/kinds.ts'
import { listed } from '../arguments/listed.ts'
import { duration } from '../arguments/quantities.ts'
import { wholeNumber } from '../arguments/whole-number.ts'
import { Command } from '../command.ts'
import { ClusterCommand, pause, type SharedOptions, withEveryNode } from '../connection/connection.ts'
import { EXIT } from '../exit-codes.ts'
import { exitWhenPipeCloses, print, report, silenceText } from '../terminal/output.ts'
import { shownJson } from '../terminal/shown-text.ts'

const POLL_MS = 1000
/** The list of nodes is refreshed after this many polls. */
const POLLS_PER_FIND = 10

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

/** `ringcache cluster events`: the same command without --follow. */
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
    .action(async (options: EventOptions) => {
      const kinds = options.kind ?? []
      checkKinds('event kind', kinds, Object.keys(EVENT_KINDS))
      const feed = new EventFeed({ withinMs: options.since ?? 0, kinds })
      await withEveryNode(options, async (nodes) => {
        if (options.follow === true) await follow(nodes, feed, options)
        else await show(nodes, feed, options)
      })
    })
}

async function show(nodes: EveryNode, feed: EventFeed, options: EventOptions): Promise<void> {
  await nodes.find()
  const { answers, missing } = await ask(nodes, feed)
  const events = feed.take(answers).slice(-options.lines)
  print(options, { events: events.map(eventJson), missing }, () =>
    events.length === 0 ? 'no events' : events.map(eventText).join('\n'),
  )
  for (const node of missing) report(silenceText(node))
  if (missing.length > 0) process.exitCode = EXIT.unreachable
}

/**
 * Prints each event as one line, also in JSON. A node that does not answer is reported once, until it answers again.
 */
async function follow(nodes: EveryNode, feed: EventFeed, options: EventOptions): Promise<never> {
  exitWhenPipeCloses()
  let silent: readonly SilentNode[] = []
  for (let poll = 0; ; poll++) {
    if (poll % POLLS_PER_FIND === 0) await nodes.find()
    const { answers, missing } = await asked(nodes, feed, poll > 0)
    const fresh = feed.take(answers)
    for (const event of poll === 0 ? fresh.slice(-options.lines) : fresh)
      console.log(options.output === 'json' ? shownJson(eventJson(event)) : eventText(event))
    for (const node of missing) if (!isAmong(node, silent)) report(silenceText(node))
    for (const node of silent) if (!isAmong(node, missing)) report(`${node.nodeId} is reachable again`)
    silent = missing
    await pause(POLL_MS)
  }
}

/** After a first answer, waits for a cluster that cannot be reached. */
async function asked(nodes: EveryNode, feed: EventFeed, isKnown: boolean): ReturnType<typeof ask> {
  try {
    return await ask(nodes, feed)
  } catch (error) {
    if (!isKnown || !(error instanceof CacheError)) throw error
    const missing = (await nodes.find()).map((node) => ({ ...node, reason: 'no node answers' }))
    return { answers: [], missing }
  }
}

function ask(nodes: EveryNode, feed: EventFeed): ReturnType<typeof nodes.ask<'listEvents'>> {
  return nodes.ask('listEvents', ({ nodeId }) => feed.requestFor(nodeId))
}

function isAmong({ address }: SilentNode, nodes: readonly SilentNode[]): boolean {
  return nodes.some((node) => node.address === address)
}

function eventJson(event: EventMessage): object {
  return { ...event, details: JSON.parse(event.details) as object }
}

function eventText({ timeMs, severity, nodeId, kind, message, count, lastMs }: EventMessage): string {
  const again = count === 1 ? '' : ` (${count} times, last ${timeText(lastMs)})`
  return `${timeText(timeMs)}  ${severity.padEnd(7)}  ${nodeId}  ${kind}  ${onOneLine(message)}${again}`
}

function timeText(ms: number): string {
  return new Date(ms).toISOString()
}
