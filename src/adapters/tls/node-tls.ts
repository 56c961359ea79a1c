/**
 * Manages the certificates that a node uses on its port and for its connections to other nodes. New files are noticed
 * within seconds and apply to new connections. Open connections are not affected.
 */

import { every, type Scheduler, type Timer } from '../../kernel/scheduler.ts'
import type { Observer } from '../../observability/observer.ts'
import { CertificateFiles, type CertificateSources } from './certificate-files.ts'
import { FailedConnections, type FailurePorts } from './failed-connections.ts'
import { alternativeName } from './remote-certificate.ts'
import { TlsConnector } from './tls-connector.ts'
import type { TlsPortOptions } from './tls-port.ts'

export interface NodeTlsPorts extends FailurePorts {
  readonly scheduler: Scheduler
}

const LOOK_MS = 2_000
const DAY_MS = 24 * 3600 * 1000
/** A warning is raised this long before a certificate expires. */
const EXPIRY_WARNING_MS = 14 * DAY_MS

export class NodeTls {
  /** The connector for outgoing connections to other nodes. */
  readonly connector: TlsConnector
  readonly #policy: Pick<TlsPortOptions, 'mode' | 'clients'>
  readonly #files: CertificateFiles
  #observer: Observer | undefined
  #failed: FailedConnections | undefined
  #timer: Timer | undefined
  /**
   * `#problem` says why the new certificate files were unusable at the last check. `#looks` counts the consecutive
   * checks that have found this problem.
   */
  #problem: string | undefined
  #looks = 0
  #checkedDay = 0

  private constructor(policy: Pick<TlsPortOptions, 'mode' | 'clients'>, files: CertificateFiles) {
    this.#policy = policy
    this.#files = files
    this.connector = new TlsConnector(files, { fallsBack: policy.mode === 'optional' })
  }

  /** @throws CacheError CONFIGURATION when a file is missing or wrong */
  static async open(
    sources: CertificateSources,
    policy: Pick<TlsPortOptions, 'mode' | 'clients'>,
  ): Promise<NodeTls> {
    return new NodeTls(policy, await CertificateFiles.open(sources))
  }

  /** The TLS options for the node's listening port. */
  get port(): TlsPortOptions {
    const { mode, clients } = this.#policy
    return {
      mode,
      clients,
      certificates: this.#files,
      opened: (isEncrypted) =>
        this.#observer?.count('ringcache_connections_total', { encryption: isEncrypted ? 'tls' : 'none' }),
      failed: (address, reason) => this.#failed?.add(address, reason),
    }
  }

  /** Starts watching the certificate files, and reports replaced, unusable and expiring certificates. */
  start(ports: NodeTlsPorts): void {
    this.#observer = ports.observer
    this.#failed = new FailedConnections(ports)
    this.#files.changed = () => this.#replaced(ports)
    this.#checkExpiry(ports)
    this.#timer = every(ports.scheduler, LOOK_MS, () => void this.#runChecks(ports))
  }

  close(): void {
    this.#timer?.cancel()
  }

  async #runChecks(ports: NodeTlsPorts): Promise<void> {
    this.#failed?.report()
    await this.#files.refresh()
    this.#checkFiles(ports)
    this.#checkExpiry(ports)
  }

  /**
   * Reports that new certificates are in use. Either the periodic check or a new connection to another node may have
   * detected the change.
   */
  #replaced({ log, observer, audit }: NodeTlsPorts): void {
    const { own } = this.#files.current
    const message = `the node uses new certificates; its own is valid until ${own?.validTo}`
    log.info(message)
    observer.raise('certificate.replaced', { message })
    audit.record({
      action: 'certificate.reloaded',
      outcome: 'done',
      details: { validTo: own?.validTo, serialNumber: own?.serialNumber },
    })
    this.#checkedDay = 0
  }

  #checkFiles({ log, observer }: NodeTlsPorts): void {
    const problem = this.#files.problem?.message
    this.#looks = problem !== undefined && problem === this.#problem ? this.#looks + 1 : 1
    this.#problem = problem
    if (problem === undefined) observer.settle('certificate.unusable')
    // Warn only when two checks in a row find the same problem, because a certificate and key that are still being
    // replaced may briefly not match.
    else if (this.#looks === 2) {
      const message = `new certificates can't be used, so the previous ones stay in use: ${problem}`
      log.warn(message)
      observer.raise('certificate.unusable', { message })
    }
  }

  /** Warns about certificates that have expired or will expire soon. The check runs once a day. */
  #checkExpiry({ clock, log, observer }: NodeTlsPorts): void {
    const nowMs = clock.wallMs()
    const day = Math.floor(nowMs / DAY_MS)
    if (day === this.#checkedDay) return
    this.#checkedDay = day
    for (const certificate of this.#files.current.all) {
      const { subject = alternativeName(certificate), validTo } = certificate
      const leftMs = Date.parse(validTo) - nowMs
      const name = subject.replaceAll('\n', ', ')
      if (leftMs > EXPIRY_WARNING_MS) observer.settle('certificate.ends', name)
      else {
        const message = `the certificate of ${name} ${leftMs > 0 ? 'expires' : 'expired'} on ${validTo}`
        log.warn(message)
        observer.raise('certificate.ends', { message, subject: name })
      }
    }
  }
}
