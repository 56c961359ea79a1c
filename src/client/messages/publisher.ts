/**
 * Sends messages, in order for each channel: one request of a channel is under way at a time, and the messages published
 * meanwhile form the next. So no later message overtakes one that has to be sent again, and batches grow with the load.
 *
 * A message that waits here counts as a pending operation of the client. It holds its bytes until it is settled.
 */

import { CacheError, toCacheError } from '../../kernel/errors.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'
import { MESSAGE_BYTES_MAX } from '../../wire/messages.ts'
import type { CallServices, Deadline } from '../calls/call.ts'
import { errorOfCall, rejectWithCallers } from '../calls/call-error.ts'
import { type PendingBudget, reserve } from '../calls/pending.ts'
import type { RegionHandle } from '../calls/target.ts'
import type { PublishOptions } from '../options/client-options.ts'
import { type EncodedMessage, PublishCall, unconfirmed } from './message-calls.ts'

/** A request ends with the message that reaches this size, in bytes. */
const REQUEST_BYTES_TARGET = 40 * 1024
/** Deadlines closer together than this, in milliseconds, are handled together. */
const DEADLINE_GRAIN_MS = 10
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
  #resolve: ((receivers: number | Promise<never>) => void) | undefined
  readonly #pending: PendingBudget
  readonly #room: { bytes: number }
  /** Stops watching the caller's signal. */
  unwatch: (() => void) | undefined

  constructor(
    channel: string,
    codec: number,
    value: Uint8Array,
    deadlineMs: number,
    pending: PendingBudget,
    room: { bytes: number },
  ) {
    reserve(pending)
    room.bytes -= value.length
    this.#room = room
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

  resolve(receivers: number | Promise<never>): void {
    const resolve = this.#resolve
    if (resolve === undefined) return
    this.#resolve = undefined
    this.#pending.count--
    this.#room.bytes += this.value.length
    this.value = NO_BYTES
    this.unwatch?.()
    resolve(receivers)
  }

  fail(error: CacheError): void {
    if (this.settled) return
    this.resolve(rejectWithCallers(errorOfCall(error, { operation: 'publish', key: this.channel })))
  }
}

/** The messages of one channel. */
interface Lane {
  readonly key: string
  readonly region: RegionHandle
  readonly channel: string
  readonly waiting: Set<Publication>
  /** What is under way. */
  sent: readonly Publication[]
  call: PublishCall | undefined
}

export class Publisher {
  readonly #services: PublisherServices
  readonly #lanes = new Map<string, Lane>()
  /** What is left for further messages. */
  readonly #room: { bytes: number }
  #timer: Timer | undefined
  #timerMs = Number.POSITIVE_INFINITY

  constructor(services: PublisherServices, bytesMax: number = PENDING_BYTES_MAX) {
    this.#room = { bytes: bytesMax }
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
    if (signal?.aborted === true) throw aborted(signal.reason)
    if (bytes > this.#room.bytes)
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
      this.#room,
    )
    const lane = this.#laneOf(region, channel)
    lane.waiting.add(publication)
    if (signal !== undefined)
      publication.unwatch = signals.watch(signal, (reason) =>
        this.#giveUp(lane, publication, aborted(reason)),
      )
    if (deadline.deadlineMs < this.#timerMs) this.#arm(deadline.deadlineMs)
    return publication.promise
  }

  close(error: CacheError): void {
    this.#timer?.cancel()
    this.#timer = undefined
    for (const { waiting } of this.#lanes.values()) {
      for (const publication of waiting) publication.fail(error)
      waiting.clear()
    }
  }

  #laneOf(region: RegionHandle, channel: string): Lane {
    const key = `${region.name}\n${region.prefix}${channel}`
    const known = this.#lanes.get(key)
    if (known !== undefined) return known
    const lane: Lane = { key, region, channel, waiting: new Set(), sent: [], call: undefined }
    this.#lanes.set(key, lane)
    // Messages published in the same turn share a request.
    this.#services.scheduler.endOfTurn(() => this.#send(lane))
    return lane
  }

  /** Sends the next messages. A lane without any ends. */
  #send(lane: Lane): void {
    const batch: Publication[] = []
    let bytes = 0
    for (const publication of lane.waiting) {
      if (bytes >= REQUEST_BYTES_TARGET) break
      if (batch.length > 0 && bytes + publication.value.length > REQUEST_BYTES_TARGET) break
      bytes += publication.value.length
      batch.push(publication)
      lane.waiting.delete(publication)
    }
    lane.sent = batch
    if (batch.length === 0) {
      this.#lanes.delete(lane.key)
      return
    }
    const deadlineMs = batch.reduce((latest, one) => Math.max(latest, one.deadlineMs), 0)
    const call = new PublishCall(lane.region, lane.channel, batch, deadlineMs)
    lane.call = call
    call.promise.then(
      (receivers) => {
        for (const publication of batch) publication.resolve(receivers)
        this.#send(lane)
      },
      (error: unknown) => {
        for (const publication of batch) publication.fail(toCacheError(error))
        this.#send(lane)
      },
    )
    this.#services.router.submit(call, 0)
  }

  /** Fails one message. The others of its request go on. */
  #giveUp(lane: Lane, publication: Publication, error: CacheError): void {
    const { call, sent, waiting } = lane
    waiting.delete(publication)
    const isUnderWay = call?.isUnderWay === true && sent.includes(publication)
    publication.fail(isUnderWay ? unconfirmed(error) : error)
    if (call === undefined || !sent.every((one) => one.settled)) return
    const { router } = this.#services
    router.abandon(call, error)
    // A call that waits for a retry is in no connection's table.
    router.failed(call, 0, error, 'unsent')
  }

  #arm(deadlineMs: number): void {
    const { clock, scheduler } = this.#services
    this.#timer?.cancel()
    this.#timerMs = deadlineMs
    const delayMs = Math.max(0, deadlineMs - clock.nowMs()) + DEADLINE_GRAIN_MS
    this.#timer = scheduler.after(delayMs, () => this.#expire())
  }

  #expire(): void {
    const nowMs = this.#services.clock.nowMs()
    let nextMs = Number.POSITIVE_INFINITY
    for (const lane of [...this.#lanes.values()]) {
      const callDeadlineMs = lane.call?.deadlineMs
      for (const publication of [...lane.sent, ...lane.waiting]) {
        // The call fails its last ones itself, and knows why.
        if (publication.settled || publication.deadlineMs === callDeadlineMs) continue
        if (publication.deadlineMs > nowMs) nextMs = Math.min(nextMs, publication.deadlineMs)
        else this.#giveUp(lane, publication, new CacheError('TIMEOUT', 'no node took the message in time'))
      }
    }
    this.#timer = undefined
    this.#timerMs = Number.POSITIVE_INFINITY
    if (nextMs < Number.POSITIVE_INFINITY) this.#arm(nextMs)
  }
}

function aborted(reason: unknown): CacheError {
  return new CacheError('ABORTED', 'the call was aborted by its signal', { cause: reason })
}
