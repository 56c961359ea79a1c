/** Holds a client's publisher and open subscriptions, and routes each incoming message to its subscription by id. */

import { ByteReader } from '../../kernel/bytes.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import { MESSAGE_BYTES_MAX, type ReceivedMessage, readMessage, Signal } from '../../wire/messages.ts'
import type { Link } from '../calls/pending.ts'
import { KeyFetchNeeded } from '../codecs/late-value.ts'
import { rawBytesOf } from '../codecs/value-codec.ts'
import type { RouterListener } from '../connection/router.ts'
import { DelayedMessageQueue } from './late-messages.ts'
import { Publisher, type PublisherServices } from './publisher.ts'
import { Registration, type RegistrationServices, type SubscribedName } from './registration.ts'
import { Inbox, type MessageHandler } from './subscription.ts'

export type MessagingServices = PublisherServices & RegistrationServices

export interface OpenSubscription {
  readonly registration: Registration
  readonly inbox: Inbox<unknown>
  readonly delayQueue: DelayedMessageQueue
}

export class Messaging implements RouterListener {
  readonly publisher: Publisher
  readonly #services: MessagingServices
  readonly #subscriptions = new Map<number, OpenSubscription>()
  /** The pieces of the large message that each node is sending. */
  readonly #pieces = new Map<Link, Uint8Array[]>()
  #nextId = 1
  /** Reused for each message. */
  readonly #message: ReceivedMessage = {
    partition: 0,
    term: 0,
    channelStart: 0,
    channelEnd: 0,
    codec: 0,
    valueStart: 0,
    valueEnd: 0,
  }
  #hasWarned = false

  constructor(services: MessagingServices) {
    this.#services = services
    this.publisher = new Publisher(services)
    services.router.listener = this
  }

  /** Prepares a subscription, which is not registered yet. */
  open(
    name: SubscribedName,
    handler: MessageHandler | undefined,
    onMissed: (() => void) | undefined,
  ): OpenSubscription {
    const { scheduler } = this.#services
    const id = this.#nextId++
    const inbox = new Inbox<unknown>({ handler, onMissed, scheduler, close: () => this.end(id) })
    const delayQueue = new DelayedMessageQueue(inbox)
    const registration = new Registration(id, name, this.#services, () => delayQueue.recordGap())
    const subscription: OpenSubscription = { registration, inbox, delayQueue }
    this.#subscriptions.set(id, subscription)
    return subscription
  }

  async end(id: number): Promise<void> {
    const subscription = this.#subscriptions.get(id)
    if (subscription === undefined) return
    this.#subscriptions.delete(id)
    subscription.inbox.end(subscription.registration.isInterrupted)
    await subscription.registration.end()
  }

  topologyChanged(): void {
    for (const { registration } of this.#subscriptions.values()) registration.check()
  }

  streamLost(link: Link): void {
    this.#pieces.delete(link)
    for (const { registration } of this.#subscriptions.values()) registration.streamLost(link)
  }

  messages(link: Link, r: ByteReader): void {
    while (r.remaining > 0) {
      const subscription = this.#subscriptions.get(r.varint())
      const droppedCount = r.varint()
      if (droppedCount > 0) {
        this.#pieces.delete(link)
        subscription?.delayQueue.drop(droppedCount)
        continue
      }
      readMessage(r, this.#message)
      if (this.#message.channelStart === this.#message.channelEnd) {
        this.#onSignal(link, subscription?.registration, r.bytes)
        continue
      }
      const bytes = this.#pieces.size === 0 ? r.bytes : this.#joinPieces(link, r.bytes)
      // Messages may still arrive when a subscription has just been closed.
      if (subscription !== undefined) this.#deliver(subscription, bytes)
    }
  }

  close(): void {
    this.publisher.close(new CacheError('CLOSED', 'the client was closed'))
    for (const id of [...this.#subscriptions.keys()]) void this.end(id)
  }

  #onSignal(link: Link, registration: Registration | undefined, bytes: Uint8Array): void {
    const { partition, term, codec: signal, valueStart, valueEnd } = this.#message
    if (signal === Signal.piece) {
      const pieces = [...(this.#pieces.get(link) ?? []), new Uint8Array(bytes.subarray(valueStart, valueEnd))]
      if (valueStart === valueEnd || pieces.reduce((sum, { length }) => sum + length, 0) > MESSAGE_BYTES_MAX)
        throw new CacheError(
          'PROTOCOL_ERROR',
          `node ${link.name} sent the pieces of a message in wrong sizes`,
        )
      this.#pieces.set(link, pieces)
      return
    }
    const epoch = new ByteReader(bytes, valueStart, valueEnd).uint32()
    if (signal === Signal.ended) registration?.onTermEnded(link, partition, term, epoch)
    else if (signal === Signal.opened) registration?.onTermOpened(link, partition, term, epoch)
  }

  /** Inserts the node's pieces before the value of `#message`. Returns the bytes that its offsets refer to. */
  #joinPieces(link: Link, bytes: Uint8Array): Uint8Array {
    const pieces = this.#pieces.get(link)
    if (pieces === undefined) return bytes
    this.#pieces.delete(link)
    const { valueStart, valueEnd } = this.#message
    const joined = Buffer.concat([
      bytes.subarray(0, valueStart),
      ...pieces,
      bytes.subarray(valueStart, valueEnd),
    ])
    this.#message.valueEnd = joined.length
    return joined
  }

  #deliver(subscription: OpenSubscription, bytes: Uint8Array): void {
    const { registration, inbox, delayQueue } = subscription
    const { partition, term, channelStart, channelEnd, codec, valueStart, valueEnd } = this.#message
    if (!registration.accepts(partition, term)) {
      delayQueue.drop(1)
      return
    }
    const { channel, region } = registration
    const name = channel ?? textOf(bytes, channelStart, channelEnd).slice(region.prefix.length)
    const { values } = this.#services
    try {
      const message = values.decodeMessage(codec, bytes, valueStart, valueEnd, region, name)
      const size = valueStart - channelStart + rawBytesOf(values.plainOf(codec, bytes, valueStart, valueEnd))
      if (delayQueue.isEmpty) inbox.deliver(message, name, size)
      else delayQueue.add(size, () => inbox.deliver(message, name, size))
    } catch (error) {
      if (error instanceof KeyFetchNeeded)
        this.#deliverAfterKeyFetch(
          subscription,
          name,
          codec,
          new Uint8Array(bytes.subarray(valueStart, valueEnd)),
          error.fetchKey(),
        )
      else {
        delayQueue.drop(1)
        this.#warn(toCacheError(error))
      }
    }
  }

  /**
   * Delivers a message once its encryption key is fetched. Until then, its encoded size counts against the queue's
   * limit.
   */
  #deliverAfterKeyFetch(
    { registration, inbox, delayQueue }: OpenSubscription,
    name: string,
    codec: number,
    bytes: Uint8Array,
    keysFetched: Promise<unknown>,
  ): void {
    const { values } = this.#services
    delayQueue.add(name.length + bytes.length, async () => {
      try {
        await keysFetched
        const message = values.decodeMessage(codec, bytes, 0, bytes.length, registration.region, name)
        inbox.deliver(message, name, name.length + rawBytesOf(values.plainOf(codec, bytes, 0, bytes.length)))
      } catch (error) {
        inbox.drop(1)
        this.#warn(toCacheError(error))
      }
    })
  }

  /** Warns once about an undecodable message, because there is no call through which an error could be thrown. */
  #warn({ message }: CacheError): void {
    if (this.#hasWarned) return
    this.#hasWarned = true
    process.emitWarning(`a message was dropped, because it can't be decoded (${message})`, {
      type: 'CacheWarning',
      code: 'RINGCACHE_UNREADABLE_MESSAGE',
    })
  }
}

function textOf(bytes: Uint8Array, start: number, end: number): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset + start, end - start).toString('utf8')
}
