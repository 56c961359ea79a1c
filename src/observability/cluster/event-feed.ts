/**
 * Merges the events of all nodes over repeated polls and returns each event once. A restarted process numbers its
 * events from 1 again, so all of its events are requested.
 */

import type { EventMessage, ListEventsReply, ListEventsRequest } from '../../wire/admin.ts'
import { ClusterEventFilter } from './cluster-events.ts'

export interface FeedOptions {
  /** The maximum age of the events in the first poll of each node, or 0 for no limit. */
  readonly withinMs: number
  /** The kinds of events to return. An empty list selects all kinds. */
  readonly kinds: readonly string[]
}

interface Received {
  readonly incarnation: string
  readonly lastId: number
}

export class EventFeed {
  readonly #options: FeedOptions
  /** The last event received, by node. */
  readonly #received = new Map<string, Received>()
  readonly #filter = new ClusterEventFilter()

  constructor(options: FeedOptions) {
    this.#options = options
  }

  requestFor(nodeId: string): ListEventsRequest {
    const { withinMs, kinds } = this.#options
    const received = this.#received.get(nodeId)
    return { afterId: received?.lastId ?? 0, withinMs: received === undefined ? withinMs : 0, kinds }
  }

  /** Returns the events in the replies that have not been returned before, in time order. */
  take(replies: readonly ListEventsReply[]): readonly EventMessage[] {
    const fresh: EventMessage[] = []
    for (const { nodeId, incarnation, events } of replies) {
      const before = this.#received.get(nodeId)
      const isOther = before !== undefined && before.incarnation !== incarnation
      const receivedId = before?.lastId ?? 0
      // If the node has restarted, skip its reply, because the request's `afterId` referred to the old process.
      // Otherwise drop the events that were already received. A reply can repeat them, because a request asks for all
      // events while it is unknown which node has the address.
      if (!isOther) fresh.push(...events.filter(({ id }) => id > receivedId))
      const lastId = isOther ? 0 : Math.max(receivedId, events.at(-1)?.id ?? 0)
      this.#received.set(nodeId, { incarnation, lastId })
    }
    fresh.sort((a, b) => a.timeMs - b.timeMs || compare(a.nodeId, b.nodeId) || a.id - b.id)
    return fresh.filter((event) => this.#filter.isFirst(event))
  }
}

function compare(a: string, b: string): number {
  return a < b ? -1 : Number(a > b)
}
