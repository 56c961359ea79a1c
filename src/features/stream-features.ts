/** Holds the features' state for one client's stream, and passes them the operations and frames that are theirs. */

import { ByteReader } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import type { StreamPorts } from '../server/feature-ports.ts'
import type { OperationContext } from '../server/operation-context.ts'
import type { EstablishedStream, RunnerPorts } from '../server/request-runner.ts'
import type { ResponseWriter } from '../server/response-writer.ts'
import type { FeatureKind } from '../server/route.ts'
import { FrameType } from '../wire/frames.ts'
import { specOf } from '../wire/operation-specs.ts'
import { Flag, Opcode } from '../wire/operations.ts'
import type { Features, FullDataPlane } from './features.ts'
import type { CallMonitor } from './inspection/call-monitor.ts'
import { CallTimer } from './inspection/call-timer.ts'
import { MessageOutbox } from './messages/message-outbox.ts'
import { isTracked, SessionNearCache } from './near-caches/session-near.ts'

export interface StreamFeaturesPorts extends Pick<RunnerPorts, 'sends'> {
  readonly calls: CallMonitor
  /** Undefined until a topology is committed. No operation runs before. */
  dataPlane(): FullDataPlane | undefined
}

export class StreamFeatures implements StreamPorts {
  readonly calls: CallTimer
  copies: SessionNearCache | undefined
  readonly #ports: StreamFeaturesPorts
  readonly #connection: EstablishedStream
  /** The client's name, or else its host. */
  readonly #name: string
  readonly #responses: ResponseWriter
  readonly #outbox: MessageOutbox

  constructor(ports: StreamFeaturesPorts, connection: EstablishedStream, responses: ResponseWriter) {
    const { stream, share, hello, address, host } = connection
    this.#ports = ports
    this.#connection = connection
    this.#name = hello.clientName || host
    this.calls = new CallTimer({
      monitor: ports.calls,
      address,
      name: this.#name,
      dataPlane: ports.dataPlane,
    })
    this.#responses = responses
    this.#outbox = new MessageOutbox(stream, share, ports.sends, host)
  }

  copiesFor(context: OperationContext): SessionNearCache | undefined {
    if (!(context.op.flags & (Flag.track | Flag.trackIfHot)) || this.#connection.hello.lane === 'bulk')
      return undefined
    const { near } = this.#features
    if (!isTracked(near, this.#ports.calls, context)) return undefined
    this.copies ??= new SessionNearCache(near, this.#connection.access, this.#responses)
    this.copies.prepare(context.op)
    return this.copies
  }

  execute(context: OperationContext): void {
    const { opcode } = context.op
    // server/route.ts has handled the other kinds.
    const kind = specOf(opcode).kind as FeatureKind
    const features = this.#features
    switch (kind) {
      case 'fetch':
        features.fetches.fetch(context, this.copiesFor(context))
        return
      case 'lease':
        features.fetches.lease(context)
        return
      case 'search':
        features.searches.execute(context)
        return
      case 'publish':
        features.messages.publish(context)
        return
      case 'subscribe':
        features.messages.subscribe(context, this.#outbox)
        return
      case 'unsubscribe':
        features.messages.unsubscribe(context, this.#outbox)
        return
      case 'watch':
        features.watches.watch(context, this.#connection.share)
        return
      case 'lock':
        features.lockRequests.execute(context)
        return
      case 'turn':
        features.turns.execute(context)
        return
      case 'pending':
        features.pending.execute(context)
        return
      case 'sites':
        // An importing client has a long round trip, and needs a larger window for flow control.
        if (opcode === Opcode.import) this.#connection.stream.widen?.('far')
        features.sites.execute(context)
        return
      default:
        kind satisfies 'none'
        throw new CacheError('UNSUPPORTED', `there is no operation 0x${opcode.toString(16)}`)
    }
  }

  receive(body: Uint8Array): void {
    if (body[0] === FrameType.noticesAck)
      this.copies?.feed.onAcknowledgement(new ByteReader(body, 1).varint())
    else if (body[0] !== FrameType.used)
      throw new CacheError('PROTOCOL_ERROR', `unexpected frame type 0x${(body[0] ?? 0).toString(16)}`)
    else this.copies?.onHitReport(this.#ports.calls, new ByteReader(body, 1), this.#name)
  }

  cancel(requestId: number): void {
    this.#ports.dataPlane()?.features.turns.cancel(this, requestId)
  }

  flush(): void {
    this.#outbox.flush()
  }

  onDrain(): void {
    this.#outbox.drained()
  }

  close(): void {
    const features = this.#ports.dataPlane()?.features
    this.calls.close()
    this.#outbox.close()
    features?.messages.removeStream(this.#outbox)
    this.copies?.feed.close()
    features?.fillLeases.endClientLeases(this)
    features?.locks.onClientDisconnected(this)
    features?.turns.onClientDisconnected(this)
    features?.sites.onClientDisconnected(this)
  }

  get #features(): Features {
    return (this.#ports.dataPlane() as FullDataPlane).features
  }
}
