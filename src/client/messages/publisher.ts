/**
 * Publishes messages in order. Each channel has at most one request in flight, so no message can overtake an earlier
 * message that is being retried. Messages published during a request are batched into the next request.
 *
 * Until its `publish` call settles, a message counts against the client's limits on pending operations and bytes.
 */

import { CacheError, toCacheError } from '../../kernel/errors.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'
import { MESSAGE_BYTES_MAX } from '../../wire/messages.ts'
import type { CallServices, Deadline } from '../calls/call.ts'
import { errorOfCall, rejectWithCallers } from '../calls/call-error.ts'
import { type PendingBudget, reserve } from '../calls/pending.ts'
import { signalError } from '../calls/signals.ts'
import type { RegionHandle } from '../calls/target.ts'
import type { PublishOptions } from '../options/client-options.ts'
import { channelIdOf, type EncodedMessage, outcomeUnknownError, PublishCall } from './message-calls.ts'

/** The most bytes of messages in one request. A larger message is sent alone. */
const REQUEST_BYTES_TARGET = 40 * 1024
/** The timer fires this much late, so that one run handles several deadlines that are close together. */
const TIMER_SLACK_MS = 10
const PENDING_BYTES_MAX = 1024 * 1024 * 1024
const NO_BYTES = new Uint8Array(0)

export interface PublisherServices extends CallServices {
  readonly scheduler: Scheduler
  readonly pending: PendingBudget
}

class Publication implements EncodedMessage {
  readonly codec: number
  value: Uint8Array
  readonly deadlineMs: number
  readonly channel: string
  readonly promise: Promise<number>
  #resolve: ((receiverCount: number | Promise<never>) => void) | undefined
  readonly #pending: PendingBudget
  readonly #freeSpace: { bytes: number }
  /** Stops watching the caller's signal. */
  unwatch: (() => void) | undefined

  constructor(
    channel: string,
    codec: number,
    value: Uint8Array,
    deadlineMs: number,
    pending: PendingBudget,
    freeSpace: { bytes: number },
  ) {
    reserve(pending)
    freeSpace.bytes -= value.length
    this.#freeSpace = freeSpace
    this.#pending = pending
    this.channel = channel
    this.codec = codec
    this.value = value
    this.deadlineMs = deadlineMs
    this.promise = new Promise((resolve) => {
      this.#resolve = resolve
    })
  }

  get settled(): boolean {
    return this.#resolve === undefined
  }

  resolve(receiverCount: number | Promise<never>): void {
    const resolve = this.#resolve
    if (resolve === undefined) return
    this.#resolve = undefined
    this.#pending.count--
    this.#freeSpace.bytes += this.value.length
    this.value = NO_BYTES
    this.unwatch?.()
    resolve(receiverCount)
  }

  fail(error: CacheError): void {
    if (this.settled) return
    this.resolve(rejectWithCallers(errorOfCall(error, { operation: 'publish', key: this.channel })))
  }
}

/** The messages of one channel. */
interface ChannelQueue {
  readonly key: string
  readonly region: RegionHandle
  readonly channel: string
  readonly waiting: Set<Publication>
  /** The messages of the request that is in flight. */
  inFlight: readonly Publication[]
  call: PublishCall | undefined
}

export class Publisher {
  readonly #services: PublisherServices
  readonly #queues = new Map<string, ChannelQueue>()
  /** How many more bytes pending messages may take. */
  readonly #freeSpace: { bytes: number }
  #timer: Timer | undefined
  #timerDeadlineMs = Number.POSITIVE_INFINITY

  constructor(services: PublisherServices, bytesMax: number = PENDING_BYTES_MAX) {
    this.#freeSpace = { bytes: bytesMax }
    this.#services = services
  }

  /** @throws CacheError when the message can't be sent */
  publish(
    region: RegionHandle,
    channel: string,
    message: unknown,
    deadline: Deadline,
    { signal, encryption }: PublishOptions = {},
  ): Promise<number> {
    const { values, pending, signals } = this.#services
    values.encodeMessage(region, channel, message, encryption)
    const bytes = values.end - values.start
    if (bytes > MESSAGE_BYTES_MAX)
      throw new CacheError(
        'VALUE_TOO_LARGE',
        `the message has ${bytes} bytes encoded; at most ${MESSAGE_BYTES_MAX} are allowed: store the value under a key and publish the key`,
      )
    if (signal?.aborted === true) throw signalError(signal.reason)
    if (bytes > this.#freeSpace.bytes)
      throw new CacheError(
        'OVERLOADED',
        'the pending messages take 1 GiB: wait for some before publishing more',
      )
    // `slice` of a Buffer would not copy.
    const value = new Uint8Array(values.bytes.subarray(values.start, values.end))
    const publication = new Publication(
      channel,
      values.codec,
      value,
      deadline.deadlineMs,
      pending,
      this.#freeSpace,
    )
    const queue = this.#queueOf(region, channel)
    queue.waiting.add(publication)
    if (signal !== undefined)
      publication.unwatch = signals.watch(signal, (reason) =>
        this.#failMessage(queue, publication, signalError(reason)),
      )
    if (deadline.deadlineMs < this.#timerDeadlineMs) this.#armTimer(deadline.deadlineMs)
    return publication.promise
  }

  close(error: CacheError): void {
    this.#timer?.cancel()
    this.#timer = undefined
    for (const { waiting } of this.#queues.values()) {
      for (const publication of waiting) publication.fail(error)
      waiting.clear()
    }
  }

  #queueOf(region: RegionHandle, channel: string): ChannelQueue {
    const key = channelIdOf(region, channel)
    const existingQueue = this.#queues.get(key)
    if (existingQueue !== undefined) return existingQueue
    const queue: ChannelQueue = { key, region, channel, waiting: new Set(), inFlight: [], call: undefined }
    this.#queues.set(key, queue)
    // Messages published in the same event-loop turn share a request.
    this.#services.scheduler.endOfTurn(() => this.#send(queue))
    return queue
  }

  /** Sends the next batch of the queue, or removes the queue if it is empty. */
  #send(queue: ChannelQueue): void {
    const batch: Publication[] = []
    let bytes = 0
    for (const publication of queue.waiting) {
      if (bytes >= REQUEST_BYTES_TARGET) break
      if (batch.length > 0 && bytes + publication.value.length > REQUEST_BYTES_TARGET) break
      bytes += publication.value.length
      batch.push(publication)
      queue.waiting.delete(publication)
    }
    queue.inFlight = batch
    if (batch.length === 0) {
      this.#queues.delete(queue.key)
      return
    }
    const deadlineMs = batch.reduce((latest, message) => Math.max(latest, message.deadlineMs), 0)
    const timeoutMs = Math.max(1, Math.ceil(deadlineMs - this.#services.clock.nowMs()))
    const call = new PublishCall(queue, batch, { deadlineMs, timeoutMs })
    queue.call = call
    call.promise.then(
      (receiverCount) => {
        for (const publication of batch) publication.resolve(receiverCount)
        this.#send(queue)
      },
      (error: unknown) => {
        for (const publication of batch) publication.fail(toCacheError(error))
        this.#send(queue)
      },
    )
    this.#services.router.submit(call, 0)
  }

  /** Fails one message. Its request is abandoned only if no other message in it is still pending. */
  #failMessage(queue: ChannelQueue, publication: Publication, error: CacheError): void {
    const { call, inFlight, waiting } = queue
    waiting.delete(publication)
    const isUnderWay = call?.mayBePublished === true && inFlight.includes(publication)
    publication.fail(isUnderWay ? outcomeUnknownError(error) : error)
    if (call === undefined || !inFlight.every((message) => message.settled)) return
    const { router } = this.#services
    router.abandon(call, error)
    // `abandon` finds only calls that a connection holds, so a call that waits for a retry must be failed here.
    router.failed(call, 0, error, 'unsent')
  }

  #armTimer(deadlineMs: number): void {
    const { clock, scheduler } = this.#services
    this.#timer?.cancel()
    this.#timerDeadlineMs = deadlineMs
    const delayMs = Math.max(0, deadlineMs - clock.nowMs()) + TIMER_SLACK_MS
    this.#timer = scheduler.after(delayMs, () => this.#failOverdueMessages())
  }

  #failOverdueMessages(): void {
    const nowMs = this.#services.clock.nowMs()
    let nextMs = Number.POSITIVE_INFINITY
    for (const queue of [...this.#queues.values()]) {
      const callDeadlineMs = queue.call?.deadlineMs
      for (const publication of [...queue.inFlight, ...queue.waiting]) {
        // A message with the same deadline as the request in flight is skipped, because the request's own timeout gives
        // a more precise error.
        if (publication.settled || publication.deadlineMs === callDeadlineMs) continue
        if (publication.deadlineMs > nowMs) nextMs = Math.min(nextMs, publication.deadlineMs)
        else
          this.#failMessage(queue, publication, new CacheError('TIMEOUT', 'no node took the message in time'))
      }
    }
    this.#timer = undefined
    this.#timerDeadlineMs = Number.POSITIVE_INFINITY
    if (nextMs < Number.POSITIVE_INFINITY) this.#armTimer(nextMs)
  }
}
