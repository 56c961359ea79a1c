/** Reports that another node sent invalid cluster state (a false claim), in an event, the audit log and the log. */

import type { Clock } from '../../kernel/clock.ts'
import type { Log } from '../../kernel/log.ts'
import type { Observer } from '../../observability/observer.ts'
import type { Audit } from '../../security/audit.ts'

interface FalseClaimPorts {
  readonly clock: Clock
  readonly log: Log
  readonly observer: Observer
  readonly audit: Audit
}

/**
 * The least time between two log lines, so that bad frames cannot flood the log. Events and the audit log need no such
 * limit, because they merge repetitions.
 */
const LOG_INTERVAL_MS = 60_000

export function falseClaimReporter(ports: FalseClaimPorts): (node: string, reason: string) => void {
  const { clock, log, observer, audit } = ports
  let lastLogMs = Number.NEGATIVE_INFINITY
  return (node, reason) => {
    observer.raise('node.disbelieved', { subject: node, message: `${node} sent ${reason}` })
    audit.record({ action: 'node.claimed', outcome: 'refused', details: { node, reason } })
    if (clock.monotonicMs() - lastLogMs < LOG_INTERVAL_MS) return
    lastLogMs = clock.monotonicMs()
    log.warn('another node sent invalid cluster state: see `ringcache events tail`', {
      node,
      reason,
    })
  }
}
