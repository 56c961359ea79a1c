/** Creates the audit log of a node, and reports its state in the node's log, events and metrics. */

import type { Clock } from '../../kernel/clock.ts'
import type { Log } from '../../kernel/log.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import type { Observer } from '../../observability/observer.ts'
import type { Audit, AuditEntry } from '../../security/audit.ts'
import { AuditLog, type AuditMedium, type AuditReports } from '../../security/audit-log.ts'

export interface NodeAuditPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly log: Log
  readonly observer: Observer
}

export interface NodeAudit extends Audit {
  /** Writes the pending entries, for at most `timeoutMs`. */
  close(timeoutMs: number): Promise<void>
}

/** @param medium where entries are written. Without it, they are only counted. */
export function nodeAudit(
  nodeId: string,
  medium: AuditMedium | undefined,
  { clock, scheduler, log, observer }: NodeAuditPorts,
): NodeAudit {
  const reports = reportsTo(log, observer)
  if (medium !== undefined) return new AuditLog(nodeId, { clock, scheduler, medium, reports })
  return { record: ({ outcome }: AuditEntry) => reports.recorded(outcome), close: async () => {} }
}

function reportsTo(log: Log, observer: Observer): AuditReports {
  return {
    recorded: (outcome) => observer.count('ringcache_audit_entries_total', { outcome }),
    lost: (entries) => observer.count('ringcache_audit_entries_lost_total', {}, entries),
    failed: (reason) => {
      const message = `the audit log can't be written: ${reason}`
      log.error(message)
      observer.raise('audit.failed', { message })
    },
    recovered: () => {
      const message = 'the audit log can be written again'
      log.info(message)
      observer.settle('audit.failed')
      observer.raise('audit.recovered', { message })
    },
    reached: ({ sequence, hash }) => log.info('audit log', { entry: sequence, hash }),
  }
}
