/**
 * Polls all nodes for events, and returns each event only once. After a node has restarted, the feed requests all of
 * that node's events, because the new process numbers them from 1 again.
 */

import type { EventMessage, ListEventsReply, ListEventsRequest } from '../../wire/services/admin.ts'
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
      // Keep only new events. A reply can contain known events, because the feed requests all events until it knows
      // which node is at an address. If the node has restarted, skip the whole reply, because the request used an event
      // id of the old process.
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
