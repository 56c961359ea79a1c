/**
 * The certificates of a node: for its port, and for its connections to the other nodes. New files are noticed within
 * seconds and count for new connections; open ones go on.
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
/** How long before its end a certificate is reported. */
const SOON_MS = 14 * DAY_MS

export class NodeTls {
  /** For connections to other nodes. */
  readonly connector: TlsConnector
  readonly #policy: Pick<TlsPortOptions, 'mode' | 'clients'>
  readonly #files: CertificateFiles
  #observer: Observer | undefined
  #failed: FailedConnections | undefined
  #timer: Timer | undefined
  /** Why new files could not be used at the last look, and at how many in a row. */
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

  /** For the port of the node. */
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

  /** Watches the files from now on, and reports what happens. */
  start(ports: NodeTlsPorts): void {
    this.#observer = ports.observer
    this.#failed = new FailedConnections(ports)
    this.#files.changed = () => this.#replaced(ports)
    this.#checkEnd(ports)
    this.#timer = every(ports.scheduler, LOOK_MS, () => void this.#look(ports))
  }

  close(): void {
    this.#timer?.cancel()
  }

  async #look(ports: NodeTlsPorts): Promise<void> {
    this.#failed?.report()
    await this.#files.refresh()
    this.#checkFiles(ports)
    this.#checkEnd(ports)
  }

  /** Whoever has noticed it: a connection to another node looks at the files, too. */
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
    // Files that are being written may not fit together yet: the second look decides.
    else if (this.#looks === 2) {
      const message = `new certificates can't be used, so the previous ones stay in use: ${problem}`
      log.warn(message)
      observer.raise('certificate.unusable', { message })
    }
  }

  /** Once a day. */
  #checkEnd({ clock, log, observer }: NodeTlsPorts): void {
    const nowMs = clock.wallMs()
    const day = Math.floor(nowMs / DAY_MS)
    if (day === this.#checkedDay) return
    this.#checkedDay = day
    for (const certificate of this.#files.current.all) {
      const { subject = alternativeName(certificate), validTo } = certificate
      const leftMs = Date.parse(validTo) - nowMs
      const name = subject.replaceAll('\n', ', ')
      if (leftMs > SOON_MS) observer.settle('certificate.ends', name)
      else {
        const message = `the certificate of ${name} ${leftMs > 0 ? 'expires' : 'expired'} on ${validTo}`
        log.warn(message)
        observer.raise('certificate.ends', { message, subject: name })
      }
    }
  }
}
