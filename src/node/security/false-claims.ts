/** Tells operators that another node of the cluster sent something that can't be true. */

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
const LOG_PAUSE_MS = 60_000

export function falseClaimReporter(ports: FalseClaimPorts): (node: string, reason: string) => void {
  const { clock, log, observer, audit } = ports
  let loggedMs = Number.NEGATIVE_INFINITY
  return (node, reason) => {
    observer.raise('node.disbelieved', { subject: node, message: `${node} sent ${reason}` })
    audit.record({ action: 'node.claimed', outcome: 'refused', details: { node, reason } })
    if (clock.monotonicMs() - loggedMs < LOG_PAUSE_MS) return
    loggedMs = clock.monotonicMs()
    log.warn('another node sent invalid cluster state: see `ringcache events tail`', {
      node,
      reason,
    })
  }
}
