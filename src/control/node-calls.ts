/**
 * Remote procedure calls between nodes. A call names a topic and carries a small JSON object over the control stream.
 * It ends with the reply, at its timeout, or as soon as the stream breaks. A call is never retried, and a call that
 * failed may still have been executed. The receiver of a request or a reply checks it against the shape in its topic.
 */

import { CacheError, ERROR_KINDS, type ErrorCode, toCacheError } from '../kernel/errors.ts'
import type { Scheduler, Timer } from '../kernel/scheduler.ts'
import * as is from '../kernel/shapes.ts'
import { parseJson, wrongField } from '../kernel/shapes.ts'
import type { ControlMessage } from '../wire/peers/control-frames.ts'

export interface CallOptions {
  readonly timeoutMs: number
  readonly signal?: AbortSignal
}

/**
 * A kind of call. Its shapes must accept what the previous release sends, so a field that is added later is optional.
 * An enumeration is checked as text, because a later release may add values.
 */
export interface Topic<Request, Reply> {
  readonly name: string
  readonly request: is.Shape<Request>
  readonly reply: is.Shape<Reply>
}

/** @param signal fires when the caller no longer waits */
export type CallHandler<Request, Reply> = (request: Request, signal: AbortSignal) => Promise<Reply>

/** A stream to another node. */
export interface CallLink {
  /** @returns false if the node is not connected. */
  send(message: ControlMessage): boolean
}

export interface NodeCallsPorts {
  readonly scheduler: Scheduler
  linkTo(nodeId: string): CallLink | undefined
}

type CallRequest = Extract<ControlMessage, { kind: 'call' }>
type CallReply = Extract<ControlMessage, { kind: 'called' }>

interface PendingCall {
  readonly link: CallLink
  end(outcome: object | CacheError): void
}

/** The most unanswered calls. A page of the dashboard makes four calls at once to each of up to 100 nodes. */
const PENDING_MAX = 1024
const RUNNING_HANDLERS_MAX = 64
const JSON_BYTES_MAX = 256 * 1024

export class NodeCalls {
  readonly #nodeId: string
  readonly #ports: NodeCallsPorts
  readonly #handlers = new Map<string, CallHandler<object, object>>()
  readonly #pending = new Map<number, PendingCall>()
  #runningHandlers = 0
  #lastCallId = 0
  #closed = false

  constructor(nodeId: string, ports: NodeCallsPorts) {
    this.#nodeId = nodeId
    this.#ports = ports
  }

  /** Registers the handler for calls of this topic, from other nodes and from this one. */
  serve<Request, Reply extends object>(
    topic: Topic<Request, Reply>,
    handler: NoInfer<CallHandler<Request, Reply>>,
  ): void {
    this.#handlers.set(topic.name, (request, signal) =>
      handler(checked(topic.request, request, `call ${topic.name}`), signal),
    )
  }

  /**
   * @throws CacheError UNAVAILABLE, TIMEOUT, ABORTED, OVERLOADED, UNSUPPORTED if the node does not know the topic,
   * PROTOCOL_ERROR if the request or the reply has the wrong shape, or the error of the handler
   */
  async call<Request extends object, Reply>(
    nodeId: string,
    topic: Topic<Request, Reply>,
    request: NoInfer<Request>,
    options: CallOptions,
  ): Promise<Reply> {
    const reply = await this.#exchange(nodeId, topic.name, request, options)
    return checked(topic.reply, reply, `reply to ${topic.name}`)
  }

  /** Processes a call of another node. */
  onRequest(message: CallRequest, answer: (message: CallReply) => void): void {
    const { call: callId, topic, timeoutMs } = message
    const work = async (signal: AbortSignal): Promise<object> =>
      this.#handle(topic, decode(message.request), signal)
    this.#withTimeout(timeoutMs, work)
      .then(encode)
      .then(
        (reply) => answer({ kind: 'called', call: callId, ok: true, reply }),
        (error: unknown) => {
          const { code, message: reason } = toCacheError(error)
          answer({ kind: 'called', call: callId, ok: false, reply: encode({ code, message: reason }) })
        },
      )
  }

  onReply(message: CallReply, link: CallLink): void {
    const pending = this.#pending.get(message.call)
    if (pending?.link !== link) return
    const reply = decode(message.reply)
    pending.end(message.ok ? reply : errorOf(reply))
  }

  onLinkLost(link: CallLink): void {
    for (const pending of [...this.#pending.values()]) {
      if (pending.link === link) pending.end(new CacheError('UNAVAILABLE', 'the stream to the node broke'))
    }
  }

  close(): void {
    this.#closed = true
    for (const pending of [...this.#pending.values()])
      pending.end(new CacheError('CLOSED', 'the node is stopping'))
  }

  #exchange(nodeId: string, topic: string, request: object, options: CallOptions): Promise<object> {
    const { timeoutMs, signal } = options
    if (signal?.aborted === true) throw new CacheError('ABORTED', 'the call was aborted')
    if (nodeId === this.#nodeId)
      return this.#withTimeout(
        timeoutMs,
        (cancellation) => this.#handle(topic, request, cancellation),
        signal,
      )
    const link = this.#ports.linkTo(nodeId)
    if (link === undefined)
      throw new CacheError('UNAVAILABLE', `${nodeId} can't be reached`, { node: nodeId })
    if (this.#closed || this.#pending.size >= PENDING_MAX)
      throw new CacheError('OVERLOADED', `${PENDING_MAX} calls to other nodes are under way`)
    const callId = ++this.#lastCallId
    const message = {
      kind: 'call',
      call: callId,
      topic,
      timeoutMs: Math.ceil(timeoutMs),
      request: encode(request),
    } as const
    return this.#withTimeout(
      timeoutMs,
      (cancellation) =>
        new Promise<object>((resolve, reject) => {
          const end = (outcome: object): void => {
            if (!this.#pending.delete(callId)) return
            if (outcome instanceof CacheError) reject(outcome)
            else resolve(outcome)
          }
          this.#pending.set(callId, { link, end })
          cancellation.addEventListener('abort', () => end(cancellation.reason as CacheError), { once: true })
          if (!link.send(message)) end(new CacheError('UNAVAILABLE', `${nodeId} can't be reached`))
        }),
      signal,
    )
  }

  async #handle(topic: string, request: object, signal: AbortSignal): Promise<object> {
    const handler = this.#handlers.get(topic)
    if (handler === undefined)
      throw new CacheError(
        'UNSUPPORTED',
        `${this.#nodeId} does not support the call ${topic}: it may run an older release`,
      )
    if (this.#runningHandlers >= RUNNING_HANDLERS_MAX)
      throw new CacheError(
        'OVERLOADED',
        `${this.#nodeId} is already serving ${RUNNING_HANDLERS_MAX} calls from other nodes`,
      )
    this.#runningHandlers++
    try {
      return await handler(request, signal)
    } finally {
      this.#runningHandlers--
    }
  }

  async #withTimeout(
    timeoutMs: number,
    work: (cancellation: AbortSignal) => Promise<object>,
    signal?: AbortSignal,
  ): Promise<object> {
    const cancellation = new AbortController()
    let giveUp: ((error: CacheError) => void) | undefined
    const interruption = new Promise<never>((_, reject) => {
      giveUp = (error) => {
        cancellation.abort(error)
        // Reject as well, because the handler may ignore the signal.
        reject(error)
      }
    })
    const timer: Timer = this.#ports.scheduler.after(timeoutMs, () =>
      giveUp?.(new CacheError('TIMEOUT', `no answer within ${Math.round(timeoutMs)} ms`)),
    )
    const onAbort = (): void => giveUp?.(new CacheError('ABORTED', 'the call was aborted'))
    signal?.addEventListener('abort', onAbort, { once: true })
    try {
      return await Promise.race([work(cancellation.signal), interruption])
    } finally {
      timer.cancel()
      signal?.removeEventListener('abort', onAbort)
    }
  }
}

/** @throws CacheError PROTOCOL_ERROR */
function checked<T>(shape: is.Shape<T>, value: object, subject: string): T {
  const field = wrongField(shape, value)
  if (field === undefined) return value as T
  throw new CacheError('PROTOCOL_ERROR', `the field "${field}" is missing or invalid in the ${subject}`)
}

function encode(value: object): Uint8Array {
  const bytes = Buffer.from(JSON.stringify(value))
  if (bytes.length > JSON_BYTES_MAX)
    throw new CacheError('INTERNAL', `a call between nodes has ${bytes.length} bytes`)
  return bytes
}

/** @throws CacheError PROTOCOL_ERROR */
function decode(bytes: Uint8Array): Readonly<Record<string, unknown>> {
  const value = parseJson(Buffer.from(bytes).toString(), is.object)
  if (value !== undefined) return value
  throw new CacheError('PROTOCOL_ERROR', 'a call between nodes is not a JSON object')
}

function errorOf({ code, message }: Readonly<Record<string, unknown>>): CacheError {
  const known = is.text(code) && Object.hasOwn(ERROR_KINDS, code) ? (code as ErrorCode) : 'INTERNAL'
  return new CacheError(known, is.text(message) ? message : 'the other node failed')
}
