/**
 * The events of one node that may matter to operators: a ring of the newest EVENTS_MAX events, in memory only. The
 * node's log contains them too.
 *
 * Repeated failures with the same reason are one event. While it is in the ring and was not ended by `settle`, another
 * event of the same kind, subject and reason only increases its count. Numbers in the message do not make a different
 * reason, because the free space of a full disk, for example, changes each time.
 */

import { boundedDetails } from '../kernel/bounded-details.ts'
import type { Clock } from '../kernel/clock.ts'
import { EVENT_KINDS, type EventKind, type Severity } from './event-kinds.ts'

export type Details = Readonly<Record<string, string | number | boolean>>

export interface NodeEvent {
  /** From 1, increasing; starts again with each process. */
  readonly id: number
  /** Wall clock of the node. */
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
  /** What the event is about, such as the name of a job. Events with different subjects are never combined. */
  readonly subject?: string
  /** Marks an event of the cluster: every node that sees it gives the same cause (cluster-events.ts). It is never a repetition. */
  readonly cause?: string
}

export interface EventQuery {
  /** Only events with a greater id. Default 0: all. */
  readonly afterId?: number
  /** Only events that occurred, or recurred, since then. */
  readonly sinceMs?: number
  /** Kinds, or their prefixes up to a dot; empty: all. */
  readonly kinds?: readonly string[]
}

export const EVENTS_MAX = 1000
const MESSAGE_LENGTH_MAX = 1000

interface Kept {
  event: NodeEvent
  readonly subject: string
  readonly key: string
}

export class EventLog {
  readonly #nodeId: string
  readonly #clock: Clock
  /** Oldest first. */
  readonly #ring: Kept[] = []
  /** Events that can recur, by kind, subject and reason. */
  readonly #open = new Map<string, Kept>()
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

  /** Ends the problem with this subject: its next occurrence is a new event. */
  settle(kind: EventKind, subject = ''): void {
    for (const [key, { event, subject: about }] of this.#open)
      if (event.kind === kind && about === subject) this.#open.delete(key)
  }

  /** Oldest first. */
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

/** @param asked a kind, or the prefix of several: `snapshot` */
export function isOfKind(kind: string, asked: string): boolean {
  return kind === asked || kind.startsWith(`${asked}.`)
}

function reasonOf(message: string): string {
  return message.replaceAll(/\b\d[\w.,]*/g, '#')
}
