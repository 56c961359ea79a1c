/**
 * During an outage, every call would wait for its whole timeout. This class detects outages, so that calls fail at
 * once.
 *
 * Once every node has left the client without an answer for a whole timeout (silence.ts), the cluster counts as *away*:
 * further calls fail without being sent, until a node answers an attempt to connect. While only some nodes are silent,
 * calls go on as before: the cluster replaces them.
 *
 * A node that announces that it refuses calls, for example because it reaches no majority, also counts as silent. And
 * the cluster also counts as away if no primary has served for longer than a failover takes. In these two cases some
 * nodes still respond, and may serve a read that accepts stale values or a follower's answer. So calls are sent to
 * those nodes, but not retried.
 *
 * The cluster is back as soon as one primary serves. Nodes announce that, so no call is needed to find out.
 *
 * Cost: one timer while an answer is outstanding, none in an idle client. A call only reads `needsAdmission`.
 */

import { CacheError } from '../../kernel/errors.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'
import type { Link } from '../calls/pending.ts'
import type { ConnectionStatus } from './connection-status.ts'
import type { NodeLink } from './node-link.ts'
import { SilenceMeter } from './silence.ts'
import type { TurnClock } from './turn-clock.ts'

export interface ReachabilityOptions {
  readonly clock: TurnClock
  readonly scheduler: Scheduler
  /** Milliseconds since the Unix epoch. */
  wallMs(): number
  /** The timeout of calls without one of their own. */
  readonly timeoutMs: number
  readonly status: ConnectionStatus
  /** The nodes of the topology; before the first one, the configured addresses. */
  nodes(): readonly NodeLink[]
  /** The link to each partition's primary, indexed by partition. */
  primaries(): readonly (NodeLink | undefined)[]
  /** Called when the periodic checks begin, which every call and every lost connection brings about. */
  onWatch(): void
}

/**
 * The longest time that new primaries need to take over, given that a hang is noticed after about 3 s. A partition that
 * is not served for longer must be waiting for nodes that are down.
 */
export const TAKEOVER_MS_MAX = 10_000

/** Attempts to connect are at most this far apart, in milliseconds, while calls are refused. */
const RECONNECT_INTERVAL_MS = 500
/** Once a node has not answered for this share of the timeout, the client probes the other nodes. */
const PROBE_AFTER_SHARE = 1 / 8
/** A tolerance that exceeds the floating-point errors in sums of clock readings. */
const ROUNDING_TOLERANCE_MS = 0.01
/** The most nodes that an error message lists. */
const LISTED_NODES_MAX = 5

/**
 * Whether a call has more time left than the client's default timeout, which shows that its caller wants to wait out an
 * outage. The comparison has a tolerance, because `leftMs` is computed from a floating-point deadline.
 */
export function exceedsTimeout(leftMs: number, timeoutMs: number): boolean {
  return leftMs > timeoutMs + ROUNDING_TOLERANCE_MS
}

export class Reachability {
  /**
   * Whether the next call has to go through `admit`: the cluster is away, no check is scheduled, or the client is
   * closed.
   */
  needsAdmission = true
  /** When the cluster last came back, in monotonic milliseconds. */
  recoveredAtMs = 0
  readonly #options: ReachabilityOptions
  readonly #silence: SilenceMeter<NodeLink>
  /** When each link was last probed while it was idle. */
  readonly #probedMs = new WeakMap<NodeLink, number>()
  #timer: Timer | undefined
  /** Since when the cluster has been away. */
  #awaySinceMs: number | undefined
  /** Since when the primaries of all partitions have been silent or missing. */
  #noPrimarySinceMs: number | undefined
  #lastReconnectMs = 0
  /** The error for refused calls. It is built on demand and shared by all of them. */
  #error: CacheError | undefined
  #closedError: CacheError | undefined

  constructor(options: ReachabilityOptions) {
    this.#options = options
    this.#silence = new SilenceMeter(options.timeoutMs)
  }

  /** Checks a new call before it is sent. Returns the error to refuse it with, or undefined if it may be sent. */
  admit(deadlineMs: number): CacheError | undefined {
    if (this.#closedError !== undefined) return this.#closedError
    this.watch()
    if (this.#awaySinceMs === undefined) return undefined
    this.#reconnectIfDue(this.#options.clock.nowMs())
    return this.#mayWait(deadlineMs, true) || this.#anyResponds() ? undefined : this.error
  }

  /**
   * Checks a retried or held call before it is sent. Returns the error to refuse it with, or undefined if it may be
   * sent.
   */
  admitRetry(deadlineMs: number): CacheError | undefined {
    this.watch()
    if (this.#awaySinceMs === undefined) return undefined
    this.#reconnectIfDue(this.#options.clock.nowMs())
    return this.#mayWait(deadlineMs, false) || this.#anyResponds() ? undefined : this.error
  }

  /** A call that was admitted is about to be sent to this node. @throws CacheError if it would wait there in vain */
  requireResponsive(link: Link, deadlineMs: number, isNew: boolean): void {
    if (this.#mayWait(deadlineMs, isNew)) return
    if (!this.#options.nodes().some((node) => node === link && this.#responds(node))) throw this.error
  }

  /** Whether a failed call gets no retry. While the cluster is away, a call gets one attempt at a responding node. */
  isLastAttempt(deadlineMs: number, isNew: boolean): boolean {
    return !this.#mayWait(deadlineMs, isNew) && this.#anyResponds()
  }

  /** Starts periodic checks, which continue until every node has answered or is known to be silent. */
  watch(): void {
    if (this.#timer !== undefined || this.#closedError !== undefined) return
    this.#silence.resume(this.#options.clock.nowMs())
    this.#scheduleCheck(this.#silence.intervalMs)
    this.#options.onWatch()
  }

  get isAway(): boolean {
    return this.#awaySinceMs !== undefined
  }

  get isWatching(): boolean {
    return this.#timer !== undefined
  }

  /** A connection was lost or could not be opened. */
  onConnectionLost(): void {
    this.#error = undefined
    this.watch()
    // If every node refuses this client permanently, calls fail now instead of after a timeout.
    if (this.#awaySinceMs === undefined && this.#permanentRefusal() !== undefined) this.#markAway()
  }

  /** A node with a role in the cluster sent a topology, or said whether it refuses calls. */
  onNodeAnswer(): void {
    // Drop the cached error, because its stack trace refers to the first call that it refused.
    this.#error = undefined
    const nowMs = this.#options.clock.nowMs()
    const wasAway = this.#awaySinceMs !== undefined
    if (wasAway && this.#hasServingPrimary()) {
      this.#awaySinceMs = undefined
      this.#noPrimarySinceMs = undefined
      this.recoveredAtMs = nowMs
      this.needsAdmission = this.#timer === undefined
      this.#silence.reset(nowMs)
    }
    if (wasAway) for (const link of this.#options.nodes()) link.operations.skipReconnectDelay()
    this.watch()
    this.#updateStatus()
  }

  /** The error that explains why the cluster is away or has not been reached yet. */
  get error(): CacheError {
    this.#error ??= this.#permanentRefusal() ?? this.#buildOutageError()
    return this.#error
  }

  /** Refuses all further calls with this error. */
  close(error: CacheError): void {
    this.#closedError = error
    this.#timer?.cancel()
    this.#timer = undefined
    this.needsAdmission = true
  }

  /**
   * Whether the call may wait for an answer: the cluster is not away, or the call's timeout is longer than the default.
   */
  #mayWait(deadlineMs: number, isNew: boolean): boolean {
    if (this.#awaySinceMs === undefined) return true
    const { clock, timeoutMs } = this.#options
    return exceedsTimeout(deadlineMs - (isNew ? clock.nowMs() : this.#awaySinceMs), timeoutMs)
  }

  /** Whether the node answers requests, if only to refuse them. */
  #responds(link: NodeLink): boolean {
    const { clock, timeoutMs } = this.#options
    return link.isPresent && clock.nowMs() - link.operations.batcher.inFlight.unansweredSinceMs < timeoutMs
  }

  #anyResponds(): boolean {
    return this.#options.nodes().some((link) => this.#responds(link))
  }

  #hasServingPrimary(): boolean {
    return this.#options.primaries().some((link) => link?.isRefusing === false && this.#responds(link))
  }

  /** Updates `#noPrimarySinceMs`. Returns whether all primaries have been silent for longer than a failover takes. */
  #lacksPrimaries(nowMs: number): boolean {
    const primaries = this.#options.primaries()
    const hasPrimary = primaries.some((link) => link !== undefined && !this.#silence.isSilent(link))
    this.#noPrimarySinceMs =
      hasPrimary || primaries.length === 0 ? undefined : (this.#noPrimarySinceMs ?? nowMs)
    return nowMs - (this.#noPrimarySinceMs ?? nowMs) >= Math.max(TAKEOVER_MS_MAX, this.#options.timeoutMs)
  }

  #scheduleCheck(delayMs: number): void {
    const { scheduler } = this.#options
    this.#timer = scheduler.after(delayMs, () => {
      // After a stall of the event loop, timers run before pending input is read. Read it first.
      scheduler.nextTurn(() => scheduler.nextTurn(() => this.#check()))
    })
    this.needsAdmission = this.#awaySinceMs !== undefined
  }

  #check(): void {
    if (this.#closedError !== undefined) return
    const { clock, timeoutMs } = this.#options
    const nodes = this.#options.nodes()
    const silence = this.#silence
    silence.check(clock.nowMs(), nodes)
    this.#timer = undefined
    this.needsAdmission = true
    if (this.#awaySinceMs === undefined) {
      if (this.#lacksPrimaries(clock.nowMs()) || nodes.every((link) => silence.isSilent(link)))
        this.#markAway()
    } else if (this.#hasServingPrimary()) {
      this.onNodeAnswer()
      return
    }
    this.#updateStatus()
    // Idle nodes are probed too, to tell a silent cluster from a single silent node.
    const shouldProbe = nodes.some(
      (link) =>
        !silence.isSilent(link) &&
        silence.silentMs(link) >= timeoutMs * PROBE_AFTER_SHARE &&
        !this.#awaitsOnlyProbe(link),
    )
    if (shouldProbe) for (const link of nodes) this.#probe(link)
    // An open stream may still bring an answer. Other silent nodes are noticed when they accept a connection.
    const mayAnswer = nodes.some((link) => link.operations.isReady && silence.isSilent(link))
    const awaitsPrimary = this.#awaySinceMs === undefined && this.#noPrimarySinceMs !== undefined
    const nextMs =
      silence.nextCheckMs ?? (mayAnswer || shouldProbe || awaitsPrimary ? silence.intervalMs : undefined)
    if (nextMs !== undefined) this.#scheduleCheck(nextMs)
  }

  #probe(link: NodeLink): void {
    const wasIdle = link.unansweredSinceMs === Number.POSITIVE_INFINITY
    link.operations.batcher.probe()
    if (wasIdle) this.#probedMs.set(link, link.unansweredSinceMs)
  }

  /** A late probe is no reason for further probes. Otherwise a distant client would never stop sending them. */
  #awaitsOnlyProbe(link: NodeLink): boolean {
    return (
      this.#probedMs.get(link) === link.unansweredSinceMs && link.operations.batcher.unansweredCount === 0
    )
  }

  /** The cluster is away from now on. Calls that wait for a silent node are refused, too. */
  #markAway(): void {
    this.#awaySinceMs = this.#options.clock.nowMs()
    this.#error = undefined
    this.needsAdmission = true
    this.#updateStatus()
    for (const link of this.#options.nodes())
      if (!this.#responds(link)) link.operations.batcher.failUnsent(this.error)
  }

  #updateStatus(): void {
    const { status } = this.#options
    const nodes = this.#options.nodes()
    if (this.#awaySinceMs !== undefined) status.setState('disconnected')
    // No node serves, but the cluster does not count as away yet, so the state stays as it is.
    else if (!nodes.some((link) => link.isPresent && !link.isRefusing)) return
    else if (nodes.some((link) => this.#silence.isSilent(link))) status.setState('degraded')
    else status.setState('connected')
  }

  #reconnectIfDue(nowMs: number): void {
    if (nowMs - this.#lastReconnectMs < RECONNECT_INTERVAL_MS) return
    this.#lastReconnectMs = nowMs
    for (const link of this.#options.nodes()) link.operations.skipReconnectDelay()
  }

  /** The error of the first node, if every node refuses this client and waiting does not help. */
  #permanentRefusal(): CacheError | undefined {
    const errors = this.#options.nodes().map((link) => link.operations.downError)
    return errors.every((error) => error?.retryable === false) ? errors[0] : undefined
  }

  #buildOutageError(): CacheError {
    const nodes = this.#options.nodes()
    const { clock, timeoutMs } = this.#options
    const sinceMs = Math.max(...nodes.map((link) => link.unansweredSinceMs))
    const agoMs = Number.isFinite(sinceMs) ? clock.nowMs() - sinceMs : 0
    const since = new Date(this.#options.wallMs() - agoMs).toISOString()
    const reasons = nodes
      .slice(0, LISTED_NODES_MAX)
      .map((link) => `${link.address}: ${reasonOf(link, this.#responds(link))}`)
    if (nodes.length > LISTED_NODES_MAX) reasons.push(`and ${nodes.length - LISTED_NODES_MAX} more`)
    const isStarting = nodes.some((link) => link.operations.isReady && !link.isPresent)
    const details = nodes.length === 1 && nodes[0] !== undefined ? { node: nodes[0].name } : {}
    if (this.#anyResponds())
      return new CacheError(
        'UNAVAILABLE',
        `no node serves calls (${reasons.join('; ')}): check that a majority of the nodes run and reach each other, with \`ringcache cluster check\`. Calls fail at once until a node serves, unless their timeout is over ${timeoutMs} ms`,
        details,
      )
    return isStarting
      ? new CacheError(
          'NOT_READY',
          `the cluster has been starting since ${since} (${reasons.join('; ')}): calls succeed again once enough of its nodes run`,
          details,
        )
      : new CacheError(
          'UNAVAILABLE',
          `no node has answered since ${since} (${reasons.join('; ')}): check that the nodes run and that this machine reaches them. Calls fail at once until a node answers, unless their timeout is over ${timeoutMs} ms`,
          details,
        )
  }
}

function reasonOf(link: NodeLink, isResponding: boolean): string {
  const { operations } = link
  if (!operations.isReady) return operations.lastError?.message ?? 'no answer yet'
  if (!link.isPresent) return 'has no role in the cluster yet'
  if (link.isRefusing) return 'has lost contact with the cluster, or is stopping'
  return isResponding ? 'is the primary of no partition' : 'does not answer'
}
