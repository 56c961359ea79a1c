/** Raises an event and also logs it, because events are held only in memory and end with the process. */

import type { Log } from '../../kernel/log.ts'
import { EVENT_KINDS, type EventKind } from '../../observability/event-kinds.ts'
import type { EventReport } from '../../observability/event-log.ts'
import type { Observer } from '../../observability/observer.ts'

export interface ReportPorts {
  readonly log: Log
  readonly observer: Observer
}

export function reportEvent({ log, observer }: ReportPorts, kind: EventKind, event: EventReport): void {
  observer.raise(kind, event)
  log[EVENT_KINDS[kind].severity === 'info' ? 'info' : 'warn'](event.message, {
    event: kind,
    ...event.details,
  })
}
