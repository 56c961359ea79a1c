/**
 * Records failed connection attempts in the log, the audit log and a metric. There may be thousands of failures, so
 * only a host's first failure is logged at once. After that, the host's number of failures is logged every ten seconds.
 */

import type { Clock } from '../../kernel/clock.ts'
import type { Log } from '../../kernel/log.ts'
import type { Observer } from '../../observability/observer.ts'
import type { Audit } from '../../security/audit.ts'

export interface FailurePorts {
  readonly clock: Clock
  readonly log: Log
  readonly observer: Observer
  readonly audit: Audit
}

interface Host {
  address: string
  reason: string
  reportedMs: number
  /** The number of failures since the last report. */
  failures: number
}

const REPORT_MS = 10_000
const HOSTS_MAX = 100
/** The shared key under which all hosts beyond the first hundred are counted. */
const OTHERS = 'others'

export class FailedConnections {
  readonly #ports: FailurePorts
  readonly #hosts = new Map<string, Host>()

  constructor(ports: FailurePorts) {
    this.#ports = ports
  }

  add(address: string, reason: string): void {
    this.#ports.observer.count('ringcache_connections_failed_total')
    const name = address.replace(/:\d+$/, '')
    const key = this.#hosts.has(name) || this.#hosts.size < HOSTS_MAX ? name : OTHERS
    const known = this.#hosts.get(key)
    if (known !== undefined) {
      Object.assign(known, { address, reason, failures: known.failures + 1 })
      return
    }
    const host = { address, reason, reportedMs: this.#ports.clock.monotonicMs(), failures: 1 }
    this.#hosts.set(key, host)
    this.#report(host)
  }

  /** Reports the accumulated failures. Call this method periodically. */
  report(): void {
    const nowMs = this.#ports.clock.monotonicMs()
    for (const [key, host] of this.#hosts) {
      if (nowMs - host.reportedMs < REPORT_MS) continue
      host.reportedMs = nowMs
      if (host.failures === 0) this.#hosts.delete(key)
      else this.#report(host)
    }
  }

  #report(host: Host): void {
    const { address, reason, failures } = host
    host.failures = 0
    this.#ports.log.warn('a connection failed before it could be used', { address, reason, failures })
    this.#ports.audit.record({
      action: 'connection.opened',
      outcome: 'failed',
      address,
      details: { reason, failures },
    })
  }
}
