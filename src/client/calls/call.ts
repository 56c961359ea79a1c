/**
 * The base of all calls: the services they use, their deadline and their promise.
 *
 * A call is what the application awaits. It sends one or more operations, and a `slot` is the index of one of them.
 */

import type { ByteReader } from '../../kernel/bytes.ts'
import type { CacheError } from '../../kernel/errors.ts'
import type { ValueCodec } from '../codecs/value-codec.ts'
import type { Router } from '../connection/router.ts'
import type { TurnClock } from '../connection/turn-clock.ts'
import type { CallOrder, ReadTicket } from '../order/call-order.ts'
import type { PendingOperation } from '../order/pending-operation.ts'
import { errorOfCall, rejectWithCallers, withStackAbove } from './call-error.ts'
import type { Call, Link } from './pending.ts'
import type { Signals } from './signals.ts'
import { signalError } from './signals.ts'

export interface CallServices {
  readonly router: Router
  readonly values: ValueCodec
  readonly clock: TurnClock
  readonly signals: Signals
  /** Milliseconds since the Unix epoch. */
  wallMs(): number
}

/** The time limit of a call. */
export interface Deadline {
  /** Monotonic milliseconds. */
  readonly deadlineMs: number
  /** The timeout that is sent with the operation. With 0, the node uses the default from the client's HELLO frame. */
  readonly timeoutMs: number
}

/** The base class of calls. It tracks one operation, and subclasses with several override the methods for slots. */
export abstract class OneCall<T> {
  readonly promise: Promise<T>
  readonly deadlineMs: number
  readonly link: Link | undefined
  #resolve: ((value: T | Promise<never>) => void) | undefined
  #reject: ((error: unknown) => void) | undefined
  #attempts = 0
  #wasLost = false
  /** Runs when the call has settled. */
  onSettled: (() => void) | undefined
  /**
   * True while the answer to an attempt that was rerouted to another node is being read. Only the new node's answer
   * counts, so this one must neither settle the call nor finish its operation id.
   */
  isReadingLateResult = false
  /** Set only in a client inside a node (`ClientPorts.beforeDownload`). Other calls do not have the field. */
  declare beforeDownload?: (bytes: number) => Promise<void>
  /** Whether the promise was returned to the application. The stack trace of an error then shows who awaits it. */
  isAwaited = false
  /** The operation as the call order tracks it, which keeps it behind earlier calls on its key. */
  protected pending: PendingOperation | undefined

  constructor(deadlineMs: number, link: Link | undefined) {
    this.deadlineMs = deadlineMs
    this.link = link
    this.promise = new Promise<T>((resolve, reject) => {
      this.#resolve = resolve
      this.#reject = reject
    })
  }

  /** The method that the application called. */
  abstract get operation(): string

  /** The key of a slot, for errors. */
  keyOf(_slot: number): string | undefined {
    return undefined
  }

  pendingOf(_slot: number): PendingOperation | undefined {
    return this.pending
  }

  /** Removes the operation from the call order, so that later calls on the key no longer wait for it. */
  leaveOrder(_slot: number, outcome: unknown): void {
    this.pending?.end(outcome)
  }

  get settled(): boolean {
    return this.#resolve === undefined || this.isReadingLateResult
  }

  isSettled(_slot: number): boolean {
    return this.settled
  }

  abstract result(slot: number, status: number, r: ByteReader, link: Link, requestId: number): void

  lateResult(slot: number, status: number, r: ByteReader, link: Link, requestId: number): void {
    this.isReadingLateResult = true
    try {
      this.result(slot, status, r, link, requestId)
    } finally {
      this.isReadingLateResult = false
    }
  }

  /** Starts the download of a large value, once there is memory for it. */
  protected download(bytes: number, start: () => void): void {
    if (this.beforeDownload === undefined) start()
    else
      this.beforeDownload(bytes).then(
        () => this.settled || start(),
        (error: CacheError) => this.reject(0, error),
      )
  }

  nextAttempt(_slot: number): number {
    return ++this.#attempts
  }

  lost(_slot: number): void {
    this.#wasLost = true
  }

  wasLost(_slot: number): boolean {
    return this.#wasLost
  }

  resolve(value: T): void {
    const resolve = this.#resolve
    if (resolve === undefined) this.pending?.recordLateAnswer(value)
    if (resolve === undefined || this.isReadingLateResult) return
    this.#resolve = undefined
    this.#reject = undefined
    this.leaveOrder(0, value)
    resolve(value)
    this.onSettled?.()
  }

  reject(slot: number, error: CacheError): void {
    const resolve = this.#resolve
    const reject = this.#reject
    if (resolve === undefined || reject === undefined || this.isReadingLateResult) return
    this.#resolve = undefined
    this.#reject = undefined
    this.leaveOrder(0, error)
    const callError = errorOfCall(error, { operation: this.operation, key: this.keyOf(slot) })
    if (this.isAwaited) resolve(rejectWithCallers(callError))
    else reject(withStackAbove(callError, this.reject))
    this.onSettled?.()
  }
}

/** A call that reads one key. */
export abstract class OneRead<T> extends OneCall<T> {
  /** The read's place in the call order while nothing conflicts with it. A ticket is cheaper than `pending`. */
  protected ticket: ReadTicket | undefined
  protected abstract get order(): CallOrder

  // Getters instead of fields keep the object of each `get` small.
  get isWrite(): false {
    return false
  }

  get mayBeSentAtOnce(): true {
    return true
  }

  get lane(): 'operations' {
    return 'operations'
  }

  get slots(): number {
    return 1
  }

  /** Replaces the ticket with a pending operation, because the read has to join its key's queue. */
  promote(_slot: number, createOperation: () => PendingOperation): PendingOperation {
    this.ticket = undefined
    this.pending ??= createOperation()
    return this.pending
  }

  override leaveOrder(slot: number, outcome: unknown): void {
    if (this.ticket !== undefined) this.order.leave(this.ticket)
    this.ticket = undefined
    super.leaveOrder(slot, outcome)
  }
}

/** A call that can be aborted. */
interface Abortable extends Call {
  onSettled: (() => void) | undefined
  readonly slots: number
}

/** Aborts the call when the signal fires. */
export function watchSignal(call: Abortable, signal: AbortSignal, services: CallServices): void {
  const { router } = services
  const abort = (reason: unknown): void => {
    const error = signalError(reason)
    router.abandon(call, error)
    // An operation that waits for a retry is in no connection's table, so it is failed here.
    for (let slot = 0; slot < call.slots; slot++) router.failed(call, slot, error, 'unsent')
  }
  if (signal.aborted) abort(signal.reason)
  else call.onSettled = services.signals.watch(signal, abort)
}

/** Submits a call of one operation, unless the signal has already aborted it, and returns its promise. */
export function submitCall<T>(
  services: CallServices,
  call: OneCall<T> & Abortable,
  signal?: AbortSignal,
): Promise<T> {
  if (signal !== undefined) watchSignal(call, signal, services)
  if (!call.settled) services.router.submit(call, 0)
  return call.promise
}
