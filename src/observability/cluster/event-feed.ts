/**
 * Merges the events of all nodes over repeated polls and returns each event once. A restarted process numbers its
 * events from 1 again, so all of its events are requested.
 */

import type { EventMessage, ListEventsReply, ListEventsRequest } from '../../wire/admin.ts'
import { ClusterEventFilter } from './cluster-events.ts'

export interface FeedOptions {
  /** Maximum age of events in the first poll of each node; 0: no limit. */
  readonly withinMs: number
  /** Empty: all kinds. */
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

  /** @returns the new events, in order of time */
  take(replies: readonly ListEventsReply[]): readonly EventMessage[] {
    const fresh: EventMessage[] = []
    for (const { nodeId, incarnation, events } of replies) {
      const before = this.#received.get(nodeId)
      const isOther = before !== undefined && before.incarnation !== incarnation
      const receivedId = before?.lastId ?? 0
      // Without a match, the request named an event of an earlier process, or asked for all events because the node
      // behind the address was unknown.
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
