/**
 * Stores one node's events for operators, in an in-memory ring buffer of the newest EVENTS_MAX events. The events also
 * appear in the node's log.
 *
 * Repeated failures with the same reason form one event. As long as that event is in the buffer and `settle` has not
 * ended it, a report with the same kind, subject and reason only increases its count. Numbers in the message are
 * ignored when reasons are compared, because a figure such as the free space of a full disk changes each time.
 */

import type { Clock } from '../kernel/clock.ts'
import { boundedDetails } from '../kernel/text/bounded-details.ts'
import { EVENT_KINDS, type EventKind, type Severity } from './event-kinds.ts'

export type Details = Readonly<Record<string, string | number | boolean>>

export interface NodeEvent {
  /** The event's sequence number, which starts at 1 in each process. */
  readonly id: number
  /** The time of the first occurrence, by the node's wall clock. */
  readonly timeMs: number
  readonly nodeId: string
  readonly kind: EventKind
  readonly severity: Severity
  readonly message: string
  /** The details of the last occurrence. */
  readonly details: Details
  /** How often the event occurred, and when it last did. */
  readonly count: number
  readonly lastMs: number
  readonly cause?: string
}

export interface EventReport {
  readonly message: string
  readonly details?: Details
  /** The subject of the event, such as the name of a job. Events with different subjects are never combined. */
  readonly subject?: string
  /**
   * Identifies a cluster-wide event. All nodes report the same value, so that their reports can be merged
   * (cluster-events.ts). A report with a `cause` always creates a new event, instead of raising the count of an earlier
   * event.
   */
  readonly cause?: string
}

export interface EventQuery {
  /** Selects the events with a greater id. The default of 0 selects all events. */
  readonly afterId?: number
  /** Selects the events that occurred or recurred at or after this time. */
  readonly sinceMs?: number
  /**
   * Selects events by kind. A prefix such as `snapshot` selects all kinds that begin with `snapshot.`. An empty list
   * selects all kinds.
   */
  readonly kinds?: readonly string[]
}

export const EVENTS_MAX = 1000
const MESSAGE_LENGTH_MAX = 1000

interface StoredEvent {
  event: NodeEvent
  readonly subject: string
  readonly key: string
}

export class EventLog {
  readonly #nodeId: string
  readonly #clock: Clock
  /** The stored events, oldest first. */
  readonly #ring: StoredEvent[] = []
  /** The events whose repetitions are still being counted, keyed by kind, subject and reason. */
  readonly #open = new Map<string, StoredEvent>()
  #lastId = 0

  constructor(nodeId: string, clock: Clock) {
    this.#nodeId = nodeId
    this.#clock = clock
  }

  raise(kind: EventKind, { message, details: given = {}, subject = '', cause }: EventReport): void {
    const { severity } = EVENT_KINDS[kind]
    const nowMs = this.#clock.wallMs()
    const said = message.slice(0, MESSAGE_LENGTH_MAX)
    const details = boundedDetails(given) as Details
    const key = JSON.stringify([kind, subject, reasonOf(said)])
    const open = this.#open.get(key)
    if (open !== undefined) {
      open.event = { ...open.event, details, count: open.event.count + 1, lastMs: nowMs }
      return
    }
    const at = { id: ++this.#lastId, timeMs: nowMs, nodeId: this.#nodeId, ...(cause && { cause }) }
    const event = { ...at, kind, severity, message: said, details, count: 1, lastMs: nowMs }
    const kept = { event, subject, key }
    this.#ring.push(kept)
    if (severity !== 'info' && cause === undefined) this.#open.set(key, kept)
    if (this.#ring.length <= EVENTS_MAX) return
    const oldest = this.#ring.shift()
    if (oldest !== undefined && this.#open.get(oldest.key) === oldest) this.#open.delete(oldest.key)
  }

  /** Marks the problem with this kind and subject as resolved, so that its next occurrence is a new event. */
  settle(kind: EventKind, subject = ''): void {
    for (const [key, { event, subject: about }] of this.#open)
      if (event.kind === kind && about === subject) this.#open.delete(key)
  }

  /** Returns the events that match the query, oldest first. */
  list({ afterId = 0, sinceMs = 0, kinds = [] }: EventQuery = {}): readonly NodeEvent[] {
    return this.#ring
      .map(({ event }) => event)
      .filter(
        ({ id, lastMs, kind }) =>
          id > afterId &&
          lastMs >= sinceMs &&
          (kinds.length === 0 || kinds.some((one) => isOfKind(kind, one))),
      )
  }
}

/** Returns whether `kind` matches `asked`, which is a full kind or a prefix such as `snapshot`. */
export function isOfKind(kind: string, asked: string): boolean {
  return kind === asked || kind.startsWith(`${asked}.`)
}

function reasonOf(message: string): string {
  return message.replaceAll(/\b\d[\w.,]*/g, '#')
}
