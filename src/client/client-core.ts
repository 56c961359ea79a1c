/** The state shared by all regions of one client: connections, codec, settings, and the features that are in use. */

import type { Clock } from '../kernel/clock.ts'
import { CacheError, invalidArgument } from '../kernel/errors.ts'
import type { Version } from '../kernel/ids.ts'
import type { ProcessHold } from '../kernel/process-hold.ts'
import type { Random } from '../kernel/random.ts'
import type { BrokenRules } from '../kernel/rule-switch.ts'
import { every, type Scheduler, type Timer } from '../kernel/scheduler.ts'
import { CONNECT_LIMIT_FIRST_MS } from '../kernel/timing/connect-limit.ts'
import { sleep } from '../kernel/timing/sleep.ts'
import { type Duration, parseDurationMs } from '../kernel/units.ts'
import type { CallObserver } from '../observability/call-observer.ts'
import type { KeysFrom } from '../security/key-places.ts'
import type { KeyRing } from '../security/key-ring.ts'
import type { LocalNode } from '../wire/local-node.ts'
import type { Dialer } from '../wire/transport.ts'
import { ApplicationWaits } from './application-waits.ts'
import type { CallServices, Deadline } from './calls/call.ts'
import { Signals } from './calls/signals.ts'
import { EncryptingCodec } from './codecs/encrypting-codec.ts'
import { ValueCodec, type ValueCodecOptions } from './codecs/value-codec.ts'
import { ConnectionStatus } from './connection/connection-status.ts'
import { CopyPool } from './connection/copy-pool.ts'
import { Credentials } from './connection/credentials.ts'
import { DirectReads } from './connection/direct-reads.ts'
import { LoopTurns } from './connection/loop-turns.ts'
import { PendingCount } from './connection/pending-count.ts'
import { PendingByPartition } from './connection/pending-places.ts'
import { Router } from './connection/router.ts'
import { TurnClock } from './connection/turn-clock.ts'
import { OwnWaits, type WorkWatcher } from './deadlocks/own-waits.ts'
import type { WaitGraph } from './deadlocks/wait-graph.ts'
import { Features } from './features.ts'
import { NearCaches } from './near-caches/near-caches.ts'
import { ClientMeter } from './observing/client-meter.ts'
import { newVersion } from './operations/version-origin.ts'
import { CallOptionsCheck } from './options/call-options.ts'
import { type CallOptions, type ClientSettings, parseTimeoutMs } from './options/client-options.ts'
import type { CallOrder } from './order/call-order.ts'
import { CalledRemovals } from './removals/called-removals.ts'

/** Largest decompressed value that is accepted, in bytes. */
const DECOMPRESSED_BYTES_MAX = 256 * 1024 * 1024
/** The largest value that the client accepts until a node reports its own limit. */
const VALUE_BYTES_MAX_DEFAULT = 16 * 1024 * 1024
const DRAIN_TIMEOUT_MS_DEFAULT = 10_000
/** The client counts as drained after this many consecutive checks have found it idle. */
const DRAIN_IDLE_CHECKS = 3
/** The interval for refreshing encryption keys is capped at the longest delay that a timer supports. */
const KEY_REFRESH_MS_MAX = 2 ** 31 - 1

export interface ClientPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly random: Random
  readonly dialer: Dialer
  /** A node in this process, with the same clock. Where possible, it answers reads directly, without frames. */
  readonly localNode?: LocalNode
  /** Keeps the process alive while calls are pending. A client needs it if it has no sockets that would do so. */
  readonly processHold?: ProcessHold
  /** A client inside a node waits here for memory, before a call with this signal downloads a large value. */
  readonly beforeDownload?: ((signal: AbortSignal, bytes: number) => Promise<void>) | undefined
  /** The most bytes of unused buffers that the client keeps for reuse. */
  readonly pooledBytesMax?: number
  /** Reads encryption keys from files and the environment. */
  readonly keysFrom?: KeysFrom
  /** Detects deadlocks among loaders and locks. */
  readonly waitGraph?: WaitGraph
  /**
   * Observes when loaders and other application functions run. Test clients with a simulated clock use it instead of
   * `waitGraph`.
   */
  readonly workWatcher?: WorkWatcher
  /** Reports calls, loader runs and backing-store calls for tracing. */
  readonly callObserver?: CallObserver
  /** Replaces the codec of a client without encryption. */
  readonly newCodec?: ((options: ValueCodecOptions) => ValueCodec) | undefined
  /** The safety rules that a test switches off, to show that their violation is detected. */
  readonly brokenRules?: BrokenRules | undefined
}

export class ClientCore implements CallServices {
  readonly ports: ClientPorts
  readonly settings: ClientSettings
  readonly router: Router
  readonly values: ValueCodec
  readonly copies: CopyPool
  readonly clock: TurnClock
  readonly pending: PendingCount
  readonly turns: LoopTurns
  readonly ownWaits: OwnWaits
  readonly applicationWaits: ApplicationWaits
  readonly meter: ClientMeter
  readonly signals: Signals = new Signals()
  readonly status: ConnectionStatus
  readonly options: CallOptionsCheck = new CallOptionsCheck()
  readonly features: Features<ClientCore> = new Features<ClientCore>(this)
  readonly removals: CalledRemovals = new CalledRemovals()
  /** Set if the client has near caches. */
  readonly near: NearCaches | undefined
  readonly #credentials: Credentials
  readonly #keyRefreshTimer: Timer | undefined
  readonly #onClose: () => Promise<void>
  #closePromise: Promise<void> | undefined
  /** The object that `deadline` returns. It is reused to save an allocation, so each call copies its fields. */
  readonly #deadline = { deadlineMs: 0, timeoutMs: 0 }

  /** @param keys the encryption keys, if `settings.encryption` is set */
  constructor(
    ports: ClientPorts,
    settings: ClientSettings,
    onClose: () => Promise<void>,
    keys: KeyRing | undefined,
  ) {
    this.ports = ports
    this.#onClose = onClose
    this.settings = settings
    this.clock = new TurnClock(ports.clock, ports.scheduler)
    this.turns = new LoopTurns(ports.scheduler)
    this.ownWaits = new OwnWaits(ports.waitGraph, () => this.router.topology.clusterId, ports.workWatcher)
    this.applicationWaits = new ApplicationWaits(ports.scheduler)
    this.meter = new ClientMeter(ports.clock, ports.callObserver)
    this.status = new ConnectionStatus(ports.scheduler)
    const { localNode } = ports
    const places = localNode && new PendingByPartition()
    this.pending = new PendingCount(settings.maxPending, ports.processHold, places)
    const { scheduler, random, dialer } = ports
    const codecOptions: ValueCodecOptions = {
      serializer: settings.serializer,
      compressFromBytes: settings.compressFromBytes,
      rawBytesMax: DECOMPRESSED_BYTES_MAX,
      onMismatch: (mismatch) => this.status.reportMismatch(mismatch),
    }
    this.values =
      settings.encryption === undefined || keys === undefined
        ? (ports.newCodec?.(codecOptions) ?? new ValueCodec(codecOptions))
        : new EncryptingCodec(codecOptions, settings.encryption, {
            keys,
            random,
            nowMs: () => this.clock.nowMs(),
          })
    // Encryption keys are refreshed on a timer. Otherwise the first write after a quiet time could use a key that the
    // other processes have dropped.
    if (settings.encryption !== undefined)
      this.#keyRefreshTimer = every(
        scheduler,
        Math.min(settings.encryption.refreshMs, KEY_REFRESH_MS_MAX),
        () => void keys?.refresh(),
      )
    if (settings.near !== undefined) {
      this.near = new NearCaches({
        clock: ports.clock,
        scheduler,
        values: this.values,
        settings: settings.near,
        keyPrefix: settings.keyPrefix,
        topology: () => this.router.topology,
        listener: () => this.status.invalidationListener,
        isReserved: (region, key) => this.order.isReserved(region, key),
        brokenRules: ports.brokenRules,
      })
    }
    this.copies = new CopyPool(scheduler, ports.pooledBytesMax)
    const { clock } = ports
    const onTokenError = (error: unknown): void => this.status.reportTokenError(error)
    this.#credentials = new Credentials(settings.token, { clock, scheduler, random, failed: onTokenError })
    this.#credentials.onChange = () => this.router.renewToken()
    this.router = new Router({
      clock: this.clock,
      scheduler,
      random,
      retry: settings.retry,
      brokenRules: ports.brokenRules,
      clientName: settings.name,
      timeoutMs: settings.timeoutMs,
      wallMs: () => this.wallMs(),
      status: this.status,
      adoptsNewCluster: settings.adoptsNewCluster,
      clusterReplaced: () => {
        this.near?.flush()
        this.features.clusterReplaced()
        this.status.clusterReplaced()
      },
      countError: (code) => this.meter.recordError(code),
      direct:
        localNode &&
        new DirectReads({
          node: localNode,
          clock: ports.clock,
          turns: this.turns,
          budget: this.pending,
          values: this.values,
        }),
      near: this.near,
      credentials: this.#credentials,
      ports: {
        clock: this.clock,
        scheduler,
        random,
        dialer,
        budget: this.pending,
        copies: this.copies,
        firstAttemptMs: Math.min(CONNECT_LIMIT_FIRST_MS, settings.connectTimeoutMs),
        slowAddresses: new Map(),
      },
    })
  }

  get scheduler(): Scheduler {
    return this.ports.scheduler
  }

  get order(): CallOrder {
    return this.router.order
  }

  wallMs(): number {
    return this.ports.clock.wallMs()
  }

  /** Sleeps between two requests of one call, and keeps the process alive during the sleep. */
  async pause(ms: number): Promise<void> {
    this.pending.hold()
    await sleep(this.scheduler, ms)
    this.pending.release()
  }

  get brokenRules(): BrokenRules | undefined {
    return this.ports.brokenRules
  }

  get random(): Random {
    return this.ports.random
  }

  get valueBytesMax(): number {
    return this.router.nodes.find((link) => link.valueBytesMax > 0)?.valueBytesMax ?? VALUE_BYTES_MAX_DEFAULT
  }

  /** Returns a version of the connected cluster. Sites use it, because each package recognizes only its own versions. */
  versionOf(partitionEpoch: number, sequence: number): Version {
    return newVersion(partitionEpoch, sequence, this.router.topology.clusterId)
  }

  /**
   * Returns the deadline of a call, with a `timeoutMs` of 0 if the client's default applies. The returned object is
   * reused, so copy its fields before calling this method again.
   */
  deadline(options: CallOptions | undefined): Deadline {
    const deadline = this.#deadline
    const timeoutMs = this.timeoutMs(options)
    deadline.deadlineMs = this.clock.nowMs() + timeoutMs
    deadline.timeoutMs = timeoutMs === this.settings.timeoutMs ? 0 : timeoutMs
    return deadline
  }

  /** @throws CacheError INVALID_ARGUMENT */
  timeoutMs(options: CallOptions | undefined): number {
    return options?.timeout === undefined ? this.settings.timeoutMs : parseTimeoutMs(options.timeout)
  }

  /** Resolves once a topology is known. @throws CacheError naming the reason for each address that failed. */
  contact(): Promise<void> {
    const { nodes, connectTimeoutMs } = this.settings
    const errors = new Map<string, CacheError>()
    return new Promise((resolve, reject) => {
      let timer: Timer | undefined
      const fail = (error: CacheError): void => {
        timer?.cancel()
        reject(error)
      }
      timer = this.ports.scheduler.after(connectTimeoutMs, () => {
        // One node has answered, which is enough, even though other addresses are still being tried.
        if (this.router.hasTopology) return resolve()
        const answeringAddresses = nodes.filter((address) => this.router.isConnectedTo(address))
        const reasons = nodes.map((address) => {
          if (answeringAddresses.includes(address)) return `${address}: the cluster is still starting`
          return `${address}: ${errors.get(address)?.message ?? 'no answer'}`
        })
        const code = answeringAddresses.length > 0 ? 'NOT_READY' : 'UNAVAILABLE'
        fail(
          new CacheError(code, `no node could be used within ${connectTimeoutMs} ms (${reasons.join('; ')})`),
        )
      })
      this.router.start(nodes, (error, address) => {
        if (error === undefined) {
          timer?.cancel()
          resolve()
          return
        }
        errors.set(address, error)
        // When every node fails with a permanent error, waiting does not help.
        if (!error.retryable && nodes.every((node) => errors.get(node)?.retryable === false)) fail(error)
      })
    })
  }

  /** Keeps trying to connect without a time limit. The application sees connection errors only when its calls fail. */
  contactInBackground(): void {
    this.router.start(this.settings.nodes, () => {})
  }

  /** Closes the client once no call is under way, or after `timeout`. Until then it still accepts new calls. */
  async drain(timeout: Duration = DRAIN_TIMEOUT_MS_DEFAULT): Promise<void> {
    const { clock, scheduler, processHold } = this.ports
    const untilMs = clock.monotonicMs() + parseDurationMs(timeout, 'timeout')
    if (this.ownWaits.isWithinCall)
      throw invalidArgument(
        'close({ drain: true }) would wait for itself: call it outside of loaders and withLock',
      )
    this.features.drain()
    processHold?.hold()
    // One idle check is not enough, because a call of several steps looks idle for an event-loop turn between its
    // steps.
    for (
      let idleChecks = 0;
      idleChecks < DRAIN_IDLE_CHECKS && this.#closePromise === undefined && clock.monotonicMs() < untilMs;
    ) {
      await sleep(scheduler, 1)
      idleChecks = this.pending.isIdle && this.ownWaits.isIdle ? idleChecks + 1 : 0
    }
    processHold?.release()
    return this.close(untilMs - clock.monotonicMs())
  }

  /** @param waitMs how long to wait for the removals and releases of locks that were already called */
  close(waitMs: number = this.settings.timeoutMs): Promise<void> {
    const closeFeatures = (): Promise<void> => this.features.close(() => this.#shutDown())
    this.#closePromise ??=
      this.removals.whenEnded(this.order, this.scheduler, waitMs)?.then(closeFeatures) ?? closeFeatures()
    this.status.setState('closed')
    return this.#closePromise
  }

  async #shutDown(): Promise<void> {
    // Close near caches before the router: they must release their leases.
    const releasesLeases = this.near?.close() === true
    this.#credentials.close()
    this.#keyRefreshTimer?.cancel()
    this.router.close()
    this.copies.close()
    this.applicationWaits.close()
    const { dialer } = this.ports
    if (releasesLeases && dialer.flush !== undefined) await dialer.flush()
    dialer.close()
    await this.#onClose()
  }
}
