/**
 * Manages one client's stream at a node: performs the handshake, sends topology updates, and closes the stream. The
 * client's requests are passed to request-runner.ts. A stream that begins with RELAY instead of HELLO is authenticated in
 * the same way, and then carries a tunnel (session-relay.ts).
 */

import { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError, toCacheError } from '../kernel/errors.ts'
import type { ConnectionBudget, ConnectionShare } from '../kernel/memory/connection-budget.ts'
import { callerOf } from '../kernel/memory/shares.ts'
import type { RefusalLog } from '../kernel/refusal-log.ts'
import { isLimitCode } from '../kernel/refusal-log.ts'
import type { Timer } from '../kernel/scheduler.ts'
import type { Audit } from '../security/audit.ts'
import type { Callers } from '../security/callers.ts'
import type { Identity } from '../security/identity.ts'
import { beginFrame, FrameType, finishFrame, MEDIUM_VALUE_BYTES_MAX } from '../wire/frames.ts'
import {
  decodeHello,
  decodeToken,
  encodeError,
  encodeRefusing,
  encodeWelcome,
  type Hello,
  negotiate,
} from '../wire/handshake.ts'
import { decodeRefused, type Refused } from '../wire/refused-commands.ts'
import type { ClientMessage } from '../wire/services/admin.ts'
import type { FrameHandler, FrameStream, Remote } from '../wire/transport.ts'
import type { Target } from '../wire/tunnel.ts'
import { CallerAccess } from './caller-access.ts'
import type { DataPlane } from './data-plane.ts'
import type { RelayPort } from './relay-port.ts'
import { type PendingWork, RequestRunner, type RunnerPorts } from './request-runner.ts'
import { SessionCaller } from './session-caller.ts'
import { SessionRelay } from './session-relay.ts'
import { TopologyPush } from './topology-push.ts'

export interface SessionPorts extends RunnerPorts {
  readonly incarnation: string
  readonly audit: Audit
  readonly refusals: RefusalLog
  readonly callers: Callers
  readonly relay: RelayPort
  readonly connections: ConnectionBudget
  /** Whether the node has lately reached a majority of the voters. */
  hasMajority(): boolean
  /**
   * Registers an authenticated session, and closes older streams that it replaces. A tunnel has no `hello`.
   * @throws CacheError when the session is refused
   */
  admitted(session: ClientSession, hello: Hello | undefined): void
  ended(session: ClientSession): void
}

/** A stream without HELLO is closed after this time. */
const HELLO_TIMEOUT_MS = 5000
/** A proxy repeats REFUSED each second for as long as it holds. */
const REFUSED_VALID_MS = 10_000

/** In the state `authenticating`, HELLO has arrived and the handshake waits for the check of the credentials. */
type State = 'greeting' | 'authenticating' | 'open' | 'relaying' | 'closed'

export class ClientSession implements FrameHandler {
  readonly #ports: SessionPorts
  readonly #stream: FrameStream
  readonly #remote: Remote
  readonly #share: ConnectionShare
  /** The client's host. Limited resources of the node are shared out by host (kernel/memory/shares.ts). */
  readonly host: string
  readonly #caller: SessionCaller
  readonly #relay: SessionRelay
  #state: State = 'greeting'
  hello: Hello | undefined
  #handshakeTimer: Timer | undefined
  readonly #openedMs: number
  /** What the client may do. */
  readonly #access: CallerAccess
  readonly #topologyPush: TopologyPush
  /** Set by the handshake. */
  #runner: RequestRunner | undefined
  /** Whether this node refuses calls, as last reported to the client. Undefined if the stream gets no such reports. */
  #isRefusing: boolean | undefined
  #refused: { readonly what: Refused; readonly atMs: number } | undefined

  constructor(stream: FrameStream, remote: Remote, ports: SessionPorts) {
    this.#stream = stream
    this.#ports = ports
    this.#remote = remote
    this.host = callerOf(remote.address)
    this.#share = remote.share ?? ports.connections.open(remote.address)
    this.#relay = new SessionRelay(stream, remote, this.#share, ports.relay)
    this.#caller = new SessionCaller(ports.callers, remote, {
      onAuthenticated: () => (this.#relay.target ? this.#openTunnel(this.#relay.target) : this.#welcome()),
      onRefused: (error) => this.#refuse(error),
      onRenewalFailed: (error) => this.#logRefusal(error),
    })
    this.#access = new CallerAccess({
      clock: ports.clock,
      audit: ports.audit,
      address: remote.address,
      requiresAuthentication: ports.callers.requiresAuthentication,
      identity: () => this.identity,
      table: () => ports.dataPlane()?.access,
      // The client may hold copies of entries that it may no longer read.
      onPermissionsChanged: () => this.#runner?.features.copies?.feed.end(),
    })
    this.#openedMs = ports.clock.monotonicMs()
    this.#topologyPush = new TopologyPush(stream, ports)
    this.#handshakeTimer = ports.scheduler.after(HELLO_TIMEOUT_MS, () => {
      const what =
        this.#state === 'relaying' ? 'tunnel could not be opened' : 'credentials could not be checked'
      this.#refuse(
        this.#state === 'greeting'
          ? new CacheError('PROTOCOL_ERROR', `no HELLO within ${HELLO_TIMEOUT_MS} ms`)
          : new CacheError('UNAVAILABLE', `the ${what} in time: try again`),
      )
    })
  }

  /** The caller's identity, which is known once the handshake is over. */
  get identity(): Identity {
    return this.#caller.identity
  }

  /** The Redis commands that this client keeps refusing, if it is a proxy. */
  get refused(): Refused | undefined {
    const refused = this.#refused
    return refused && this.#ports.clock.monotonicMs() - refused.atMs < REFUSED_VALID_MS
      ? refused.what
      : undefined
  }

  /** The stream as operators see it. Undefined unless it is open. */
  describe(): ClientMessage | undefined {
    const { hello } = this
    if (hello === undefined || this.#runner === undefined || this.#state !== 'open') return undefined
    const nowMs = this.#ports.clock.monotonicMs()
    return {
      id: hello.clientId ?? hello.session,
      name: hello.clientName,
      address: this.#remote.address,
      identity: this.identity.name,
      perSecond: this.#runner.calls.perSecond(nowMs),
      connectedMs: Math.round(nowMs - this.#openedMs),
      protocolVersion: negotiate(hello.versionMin, hello.versionMax),
      path: this.#remote.path ?? (this.#remote.isLocal === true ? 'local' : ''),
      relay: this.#remote.relay ?? '',
    }
  }

  frame(body: Uint8Array): void {
    if (this.#state === 'closed') return
    try {
      if (this.#state === 'open') this.#receive(body)
      else if (this.#state === 'greeting') this.#receiveHello(body)
      else if (this.#state === 'relaying') this.#relay.tunnel?.frame(body)
      else this.#caller.bufferEarlyFrame(body)
    } catch (error) {
      this.#refuse(toCacheError(error))
    }
  }

  drained(): void {
    if (this.#state === 'open') this.#runner?.onDrain()
    else if (this.#state === 'relaying') this.#relay.tunnel?.drained()
  }

  closed(): void {
    this.#end()
  }

  /** Called when the topology is committed for the first time, and after each change. */
  pushTopology(plane: DataPlane): void {
    if (this.#state !== 'open') return
    const expectedClusterId = this.hello?.clusterId ?? ''
    if (expectedClusterId !== '' && expectedClusterId !== plane.clusterId) {
      this.#refuse(wrongCluster(plane.clusterId, expectedClusterId))
      return
    }
    this.#access.refresh()
    this.#sendRefusingState()
    // A bulk stream carries only large values. The client receives the topology on its operations stream.
    if (this.hello?.lane !== 'bulk') this.#topologyPush.push(plane)
    this.#runner?.runQueue()
  }

  /** The node is about to stop: tells the client to send further operations to other nodes. */
  goAway(): void {
    if (this.#state !== 'open') return
    this.#runner?.flush()
    const w = new ByteWriter(16)
    beginFrame(w, FrameType.goAway)
    this.#stream.send(finishFrame(w))
  }

  /**
   * Does the periodic checks: drops stalled uploads, tells the client whether the node refuses calls, and ends the
   * stream if the caller's credentials have expired or were revoked.
   */
  sweep(): void {
    this.#sendRefusingState()
    this.#runner?.sweep()
    if (this.#state === 'open') this.#caller.check()
    else if (this.#state === 'relaying') this.#caller.checkRevocation()
  }

  /** Whether no operation is waiting for its result. */
  get isSettled(): boolean {
    return this.#runner?.isSettled ?? true
  }

  /** The stream's unfinished work, or undefined until the handshake is over. */
  get pending(): PendingWork | undefined {
    return this.#runner?.pending
  }

  /** Whether a large value or a topology is still to be sent. */
  get isSending(): boolean {
    return this.#runner?.isSending === true || this.#topologyPush.isPushPending
  }

  close(): void {
    if (this.#state === 'closed') return
    this.#runner?.flush()
    this.#stream.close()
    this.#end()
  }

  #receiveHello(body: Uint8Array): void {
    if (body[0] === FrameType.locate) {
      this.#relay.answer(body, false)
      return
    }
    const token = body[0] === FrameType.relay ? this.#relay.request(body) : this.#readHello(body)
    this.#state = 'authenticating'
    this.#caller.identify(token)
  }

  /** @returns the caller's token */
  #readHello(body: Uint8Array): string {
    const r = new ByteReader(body)
    if (r.uint8() !== FrameType.hello) {
      throw new CacheError('PROTOCOL_ERROR', 'the first frame is not HELLO: is this a ringcache client?')
    }
    const { token, ...hello } = decodeHello(r)
    this.hello = { ...hello, token: '' }
    return token
  }

  #openTunnel(target: Target): void {
    this.#ports.admitted(this, undefined)
    this.#state = 'relaying'
    this.#stream.limitBy?.(this.#share)
    this.#relay.open(target, {
      opened: () => this.#handshakeTimer?.cancel(),
      end: (error) => {
        // The target's failure is not logged as a refusal, because clients ask for tunnels whenever a node goes away.
        if (error?.code === 'OVERLOADED') this.#logRefusal(error)
        if (error !== undefined) this.#stream.send(encodeError(error.code, error.message))
        this.close()
      },
    })
  }

  /** Completes the handshake once the caller is authenticated. */
  #welcome(): void {
    const { hello } = this
    if (hello === undefined) return
    const { options, incarnation } = this.#ports
    const plane = this.#ports.dataPlane()
    if (hello.clusterId !== '' && plane !== undefined && plane.clusterId !== hello.clusterId) {
      throw wrongCluster(plane.clusterId, hello.clusterId)
    }
    this.#ports.admitted(this, hello)
    this.#handshakeTimer?.cancel()
    const version = negotiate(hello.versionMin, hello.versionMax)
    const mediumBytesMax =
      hello.lane === 'operations' ? (options.mediumBytesMax ?? MEDIUM_VALUE_BYTES_MAX) : undefined
    this.#runner = new RequestRunner(
      {
        stream: this.#stream,
        share: this.#share,
        hello,
        mediumBytesMax,
        address: this.#remote.address,
        host: this.host,
        access: this.#access,
        refuse: (error) => this.#refuse(error),
      },
      this.#ports,
    )
    this.#state = 'open'
    this.#stream.limitBy?.(this.#share)
    if (hello.lane === 'operations') this.#isRefusing = this.#refusesCalls()
    this.#stream.widen?.(hello.lane)
    this.#topologyPush.onWelcome(plane?.topology)
    this.#stream.send(
      encodeWelcome({
        version,
        clusterId: plane?.clusterId ?? '',
        nodeId: options.nodeId,
        incarnation,
        keyBytesMax: options.keyBytesMax,
        valueBytesMax: options.valueBytesMax,
        creditBytes: options.creditBytes,
        operationsMax: options.operationsMax,
        topology: plane?.clientTopology ?? new Uint8Array(0),
        mediumBytesMax,
        isRefusing: this.#isRefusing === true,
      }),
    )
    for (const body of this.#caller.takeEarlyFrames()) this.frame(body)
  }

  /** A node without a topology does not count as refusing, because its WELCOME already shows that it is not ready. */
  #refusesCalls(): boolean {
    const ports = this.#ports
    return ports.dataPlane() !== undefined && (ports.isStopping() || !ports.hasMajority())
  }

  #sendRefusingState(): void {
    if (this.#state !== 'open' || this.#isRefusing === undefined) return
    const isRefusing = this.#refusesCalls()
    if (isRefusing !== this.#isRefusing) this.#stream.send(encodeRefusing(isRefusing))
    this.#isRefusing = isRefusing
  }

  #receive(body: Uint8Array): void {
    // If the node serves again, an active client learns it now instead of at the next `sweep`.
    if (this.#isRefusing === true) this.#sendRefusingState()
    this.#runner?.features.copies?.feed.onFrame()
    if (body[0] === FrameType.token) this.#caller.renew(decodeToken(new ByteReader(body, 1)))
    else if (body[0] === FrameType.locate) this.#relay.answer(body, true)
    else if (body[0] === FrameType.refused)
      this.#refused = {
        what: decodeRefused(new ByteReader(body, 1)),
        atMs: this.#ports.clock.monotonicMs(),
      }
    else this.#runner?.receive(body)
  }

  #logRefusal({ code, message }: CacheError): void {
    const { address } = this.#remote
    if (isLimitCode(code)) this.#ports.refusals.report('a client stream', { code, message }, address)
    else
      this.#ports.log.warn('a client stream was refused', { code, reason: message, remoteAddress: address })
    if (code !== 'UNAUTHENTICATED' && code !== 'PERMISSION_DENIED') return
    const isOpen = this.#state === 'open' || this.#state === 'relaying'
    this.#ports.audit.record({
      action: isOpen ? 'client.expired' : 'client.connected',
      outcome: 'refused',
      caller: isOpen ? this.identity : undefined,
      address,
      details: { code, reason: message },
    })
  }

  /** Sends the client the reason, then closes the stream. */
  #refuse(error: CacheError): void {
    if (this.#state === 'closed') return
    this.#logRefusal(error)
    this.#runner?.flush()
    this.#stream.send(encodeError(error.code, error.message))
    this.#stream.close()
    this.#end()
  }

  #end(): void {
    if (this.#state === 'closed') return
    this.#state = 'closed'
    this.#caller.close()
    this.#handshakeTimer?.cancel()
    this.#topologyPush.close()
    this.#runner?.close()
    this.#relay.tunnel?.close()
    this.#ports.ended(this)
  }
}

function wrongCluster(ownClusterId: string, expectedClusterId: string): CacheError {
  return new CacheError(
    'WRONG_CLUSTER',
    `this node belongs to cluster ${ownClusterId}, the client expects ${expectedClusterId}: the cluster was created again, or the address is wrong; connect again`,
  )
}
