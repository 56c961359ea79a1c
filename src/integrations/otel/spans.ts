/**
 * Creates spans from the messages that clients publish on their diagnostics channels.
 *
 * - A span contains the key only with `recordKeys`, and never contains a value. Error messages may quote both, so a
 *   failed span records only the code or class of its error.
 * - The span for a node's work has the duration that the node measured, and ends when the node's response arrived.
 *   Client and node therefore need no common clock.
 *
 * Nodes export no spans themselves. Each node would need the SDK, and the address and credentials of every
 * application's collector, and any client could make it export without limit. `traceparent` cannot travel in gRPC
 * metadata either, because one stream carries all calls of a client. The client's span alone would not show whether the
 * network, the node or the client's event loop was slow.
 *
 * So the node only reports how long an operation waited and ran. The price is that the node's span belongs to the
 * application's service, and that its position within the call is approximate. A node that never answers leaves no
 * span, and the logs of nodes cannot name a trace.
 */

import type * as Otel from '@opentelemetry/api'
import { systemClock } from '../../adapters/system/clock.ts'
import {
  callChannel,
  loadChannel,
  sendChannel,
  storeChannel,
  type WorkChannel,
} from '../../adapters/system/diagnostics-channels.ts'
import { keyMethods } from '../../client/options/key-methods.ts'
import type { NodePart, SendMessage, WorkMessage } from '../../observability/call-observer.ts'

/**
 * The maximum number of child spans that one call gets for the work done on nodes. The limit is needed because a call
 * with many keys may send thousands of operations.
 */
const NODE_SPANS_MAX = 32
const OPEN = Symbol('ringcache span')
/** Reads that resolve to `undefined` or `false` if there is no entry. */
const READS: ReadonlySet<unknown> = new Set(
  keyMethods(({ needsEntry, needs }) => needsEntry && needs.includes('read')),
)

interface OpenSpan {
  readonly span: Otel.Span
  /** The context in which `span` is the active span. */
  context: Otel.Context
  /**
   * The offset that converts monotonic time to wall-clock time. Nested spans share one offset. If each span read the
   * wall clock itself, the spans could be misaligned by up to a millisecond.
   */
  readonly originMs: number
  readonly startMs: number
  readonly outer: OpenSpan | undefined
  nodeSpans: number
  /**
   * Whether a load from the backing store ended during this call, which makes the call a miss. A background refresh
   * does not count, because it ends after the call.
   */
  hasLoaded: boolean
}

interface Start {
  readonly name: string
  readonly kind: Otel.SpanKind
  readonly attributes: Otel.Attributes
  readonly isRoot?: boolean
}

export class Spans {
  readonly #api: typeof Otel
  readonly #tracer: Otel.Tracer
  readonly #recordsKeys: boolean
  readonly #open = new WeakMap<WorkMessage, OpenSpan>()
  readonly #stops: (() => void)[] = []

  constructor(api: typeof Otel, tracer: Otel.Tracer, recordsKeys: boolean) {
    this.#api = api
    this.#tracer = tracer
    this.#recordsKeys = recordsKeys
    const { CLIENT, INTERNAL } = api.SpanKind
    this.#follow(callChannel, ({ method, region }) => ({
      name: `${method} ${region}`,
      kind: CLIENT,
      attributes: { 'db.system.name': 'ringcache', 'db.operation.name': method, 'db.namespace': region },
    }))
    this.#follow(loadChannel, ({ region, keyCount }) => ({
      name: `loader ${region}`,
      kind: INTERNAL,
      attributes: { 'ringcache.key_count': keyCount },
    }))
    this.#follow(storeChannel, ({ method, region, keyCount }) => ({
      name: `store.${method} ${region}`,
      kind: INTERNAL,
      attributes: { 'ringcache.key_count': keyCount },
      // A background flush to the store starts a new trace. The active context belongs to an unrelated call, which
      // merely happened to start the flush timer.
      isRoot: method === 'flush',
    }))
    // The cast is needed because diagnostics channels are untyped.
    const sends = (message: unknown): void => this.#sends(message as SendMessage)
    sendChannel.subscribe(sends)
    this.#stops.push(() => sendChannel.unsubscribe(sends))
  }

  stop(): void {
    for (const stop of this.#stops.splice(0)) stop()
  }

  #follow<M extends WorkMessage>(channel: WorkChannel<M>, describe: (message: M) => Start): void {
    const start = (message: unknown): void => this.#start(message as M, describe(message as M))
    const end = (message: unknown): void => this.#end(message as M)
    channel.start.subscribe(start)
    channel.asyncStart.subscribe(end)
    this.#stops.push(() => {
      channel.start.unsubscribe(start)
      channel.asyncStart.unsubscribe(end)
    })
  }

  #start(message: WorkMessage, { name, kind, attributes, isRoot }: Start): void {
    const { context, trace, ROOT_CONTEXT } = this.#api
    const parent = isRoot === true ? ROOT_CONTEXT : context.active()
    const outer = openIn(parent)
    const nowMs = systemClock.monotonicMs()
    const originMs = outer?.span.isRecording() === true ? outer.originMs : systemClock.wallMs() - nowMs
    if (this.#recordsKeys && typeof message.key === 'string') attributes['ringcache.key'] = message.key
    const span = this.#tracer.startSpan(name, { kind, attributes, startTime: originMs + nowMs }, parent)
    const open: OpenSpan = {
      span,
      context: parent,
      originMs,
      startMs: originMs + nowMs,
      outer,
      nodeSpans: 0,
      hasLoaded: false,
    }
    // Make the span active even if it is not sampled, so that its children follow that sampling decision.
    open.context = trace.setSpan(parent, span).setValue(OPEN, open)
    this.#open.set(message, open)
    const inner = message.around
    message.around = (work) => context.with(open.context, inner === undefined ? work : () => inner(work))
  }

  #end(message: WorkMessage & { readonly method?: string }): void {
    const open = this.#open.get(message)
    if (open === undefined) return
    const { method, result } = message
    if (method === 'load' && open.outer !== undefined) open.outer.hasLoaded = true
    const isFound = method === 'has' ? result === true : result !== undefined
    if ('error' in message) this.#fail(open.span, typeOf(message.error))
    else if (READS.has(method)) open.span.setAttribute('ringcache.hit', isFound && !open.hasLoaded)
    open.span.end(open.originMs + systemClock.monotonicMs())
  }

  #sends(message: SendMessage): void {
    const open = openIn(this.#api.context.active())
    if (open?.span.isRecording() !== true || open.nodeSpans >= NODE_SPANS_MAX) return
    const other = message.timed
    message.timed = (part) => {
      other?.(part)
      if (open.nodeSpans++ < NODE_SPANS_MAX) this.#node(open, part)
    }
  }

  #node({ context, originMs, startMs }: OpenSpan, part: NodePart): void {
    const { node, address, isWrite, workMs, refusal } = part
    const endMs = originMs + systemClock.monotonicMs()
    // Clamp the queue time that the node reported, so that it fits within the call. A node that has stalled knows only
    // an upper bound, and may report too much.
    const queueMs = Math.max(0, Math.min(part.queueMs, endMs - startMs - workMs))
    const attributes = {
      'ringcache.node': node,
      'ringcache.node.address': address,
      'ringcache.queue_ms': queueMs,
      'ringcache.work_ms': workMs,
    }
    const options = { kind: this.#api.SpanKind.INTERNAL, attributes, startTime: endMs - queueMs - workMs }
    const span = this.#tracer.startSpan(isWrite ? 'node write' : 'node read', options, context)
    if (refusal !== undefined) this.#fail(span, refusal)
    span.end(endMs)
  }

  #fail(span: Otel.Span, type: string): void {
    span.setAttribute('error.type', type)
    span.setStatus({ code: this.#api.SpanStatusCode.ERROR, message: type })
  }
}

function openIn(context: Otel.Context): OpenSpan | undefined {
  return context.getValue(OPEN) as OpenSpan | undefined
}

/**
 * Returns the value for the attribute `error.type`. The semantic conventions use `_OTHER` for an error without a type.
 */
function typeOf(error: unknown): string {
  if (!(error instanceof Error)) return '_OTHER'
  return error.name === 'CacheError' && 'code' in error ? String(error.code) : error.name
}
