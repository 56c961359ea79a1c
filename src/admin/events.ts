/** The events of all nodes, in order of time. */

import { CacheError } from '../kernel/errors.ts'
import { integerIn } from '../kernel/option-checks.ts'
import { sleep } from '../kernel/sleep.ts'
import { type Duration, parseDurationMs } from '../kernel/units.ts'
import { EventFeed } from '../observability/cluster/event-feed.ts'
import { EVENT_KINDS } from '../observability/event-kinds.ts'
import type { EventMessage } from '../wire/admin.ts'
import { checkOptions } from './arguments.ts'
import type { EveryNode, SilentNode } from './every-node.ts'
import { checkKinds } from './kinds.ts'
import { type AdminLink, checkList } from './link.ts'

export interface EventOptions {
  /** Maximum age, such as `'10m'`. Default: all that the nodes keep. */
  readonly since?: Duration | undefined
  /** Kinds such as `'snapshot.failed'`, or groups such as `'snapshot'`. Default: all. */
  readonly kinds?: readonly string[] | undefined
  /** How many of the latest events. Default 100. */
  readonly limit?: number
}

export interface FollowOptions extends EventOptions {
  /** Ends the loop, as `break` and `close` do. */
  readonly signal?: AbortSignal
}

export interface ClusterEvent extends Omit<EventMessage, 'details'> {
  readonly details: Readonly<Record<string, unknown>>
}

export interface Events {
  /** The oldest first. */
  readonly events: readonly ClusterEvent[]
  readonly missing: readonly SilentNode[]
}

const POLL_MS = 1000
/** The list of nodes is refreshed after this many polls. */
const POLLS_PER_FIND = 10

/** Yields the latest events, and then the new ones once a second. After a first answer, it outlasts any outage. */
export async function* followEvents(link: AdminLink, options: FollowOptions): AsyncGenerator<Events, void> {
  checkOptions(options, ['since', 'kinds', 'limit', 'signal'], 'a request for events')
  const { since = 0, kinds = [], limit = 100, signal } = options
  checkKinds('event kind', checkList(kinds, 'kinds'), Object.keys(EVENT_KINDS))
  integerIn(limit, 'limit', 1)
  const { nodes, scheduler } = link
  const feed = new EventFeed({ withinMs: Math.ceil(parseDurationMs(since, 'since')), kinds })
  await nodes.find()
  const first = await poll(nodes, feed)
  yield { ...first, events: first.events.slice(-limit) }
  try {
    for (let polls = 1; ; polls++) {
      await sleep(scheduler, POLL_MS, signal)
      if (polls % POLLS_PER_FIND === 0) await nodes.find()
      yield await poll(nodes, feed).catch(async () => ({
        events: [],
        missing: (await nodes.find()).map((node) => ({ ...node, reason: 'no node answers' })),
      }))
    }
  } catch (error) {
    if (!(error instanceof CacheError) || (error.code !== 'ABORTED' && error.code !== 'CLOSED')) throw error
  }
}

async function poll(nodes: EveryNode, feed: EventFeed): Promise<Events> {
  const { answers, missing } = await nodes.ask('listEvents', ({ nodeId }) => feed.requestFor(nodeId))
  return {
    events: feed.take(answers).map((event) => ({ ...event, details: JSON.parse(event.details) })),
    missing,
  }
}
