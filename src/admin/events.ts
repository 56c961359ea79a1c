/** Collects the events of all nodes in chronological order. */

import { CacheError } from '../kernel/errors.ts'
import { integerIn } from '../kernel/option-checks.ts'
import { sleep } from '../kernel/timing/sleep.ts'
import { type Duration, parseDurationMs } from '../kernel/units.ts'
import { EventFeed } from '../observability/cluster/event-feed.ts'
import { EVENT_KINDS } from '../observability/event-kinds.ts'
import type { EventMessage } from '../wire/services/admin.ts'
import { checkOptions } from './arguments.ts'
import type { EveryNode, SilentNode } from './every-node.ts'
import { checkKinds } from './kinds.ts'
import { type AdminLink, checkList } from './link.ts'

export interface EventOptions {
  /** The maximum age of the events, such as `'10m'`. By default, age is not limited. */
  readonly since?: Duration | undefined
  /**
   * The kinds of events to return, such as `'snapshot.failed'`, or groups of kinds such as `'snapshot'`. By default,
   * all kinds are returned.
   */
  readonly kinds?: readonly string[] | undefined
  /** The number of most recent events to return. The default is 100. */
  readonly limit?: number
}

export interface FollowOptions extends EventOptions {
  /** Aborting this signal ends the iteration, just like `break` or closing the admin client. */
  readonly signal?: AbortSignal
}

export interface ClusterEvent extends Omit<EventMessage, 'details'> {
  readonly details: Readonly<Record<string, unknown>>
}

export interface Events {
  /** The events, oldest first. */
  readonly events: readonly ClusterEvent[]
  readonly missing: readonly SilentNode[]
}

const POLL_MS = 1000
/** The list of nodes is refreshed after this many polls. */
const POLLS_PER_FIND = 10

/**
 * Yields the latest events, and then any new events once a second. Once the first poll has succeeded, the iteration
 * survives any outage.
 */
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
