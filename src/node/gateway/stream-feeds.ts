/**
 * Produces the replies of the gRPC streams Subscribe and Watch. A feed opens a subscription or a watch on the node's
 * internal cache client, and copies its events to the stream's outbox until `options.signal` is aborted.
 *
 * Invariant: the gRPC caller gets every message or change, or a `gap` reply that reports the loss. Events are taken
 * from the cache client at once, because its buffers are too large to let each of many streams fill one.
 *
 * When the outbox is full, messages are dropped, and a watch is closed and later opened again at its cursor.
 */

import type { CacheClient } from '../../client/cache-client.ts'
import { RegionCalls } from '../../client/calls/region-calls.ts'
import type { RawValue } from '../../client/codecs/raw-value.ts'
import { SharedSubscription, type SharingSubscriber } from '../../client/messages/shared-subscription.ts'
import type { CallOptions } from '../../client/options/client-options.ts'
import type { WatchOptions } from '../../client/options/methods.ts'
import type { KeyPattern, OpenWatch, Watch } from '../../client/watches/watch.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { type Retry, retrying } from '../../kernel/timing/retrying.ts'
import { within } from '../../kernel/timing/sleep.ts'
import type { StreamRequests } from '../../wire/services/cache-streams.ts'
import type { Content, Outbox } from './outbox.ts'
import { QueuedChange, type WatchStream } from './queued-change.ts'
import type { SharedChanges } from './shared-changes.ts'
import { growthBytes, tryValueMessage } from './value-message.ts'

export interface FeedPorts {
  readonly client: CacheClient<RawValue>
  readonly outbox: Outbox
  readonly sharedChanges: SharedChanges
  readonly options: CallOptions
  /** Resolves when `options.signal` is aborted. */
  readonly ended: Promise<void>
  /** Ends the stream with this status. */
  fail(error: CacheError): void
  readonly scheduler: Scheduler
  readonly valueBytesMax: number
  noteAllocated(bytes: number): void
  /** Opens a watch whose answers fit into this stream's share of the node's memory. */
  watch(name: string | KeyPattern, options: WatchOptions): Promise<Watch<RawValue>>
}

type Feeds = {
  readonly [Method in keyof StreamRequests]: (
    request: StreamRequests[Method],
    ports: FeedPorts,
  ) => Promise<void>
}

export const FEEDS: Feeds = { subscribe, watch }

const RETRY: Retry = { firstMs: 20, maxMs: 1000, goesOn: ({ retryable }) => retryable }

interface Subscriber extends SharingSubscriber {
  readonly acceptsLz4: boolean
  onMessage(raw: RawValue, channel: string, content: Content): void
}

/**
 * The subscriptions of one client, by region and name. Streams share them, because a copy of each message for each
 * stream could exhaust the node's memory in a burst.
 */
function sharedSubscriptions(): Map<string, SharedSubscription<RawValue, Subscriber>> {
  return new Map()
}

async function subscribe(request: StreamRequests['subscribe'], ports: FeedPorts): Promise<void> {
  const { outbox } = ports
  /** The newest queued reply, if it is a gap. It covers further losses too, so no second gap is queued. */
  let trailingGap: object | undefined
  const reportGap = (): void => {
    if (trailingGap !== undefined) return
    const gap = {}
    trailingGap = gap
    outbox.add(() => {
      if (trailingGap === gap) trailingGap = undefined
      return { gap }
    })
  }
  const onMessage: Subscriber['onMessage'] = (raw, channel, content) => {
    if (outbox.isFull) {
      reportGap()
      return
    }
    trailingGap = undefined
    outbox.add(
      (keepsLz4) => {
        const value = tryValueMessage(raw, keepsLz4 ?? request.acceptLz4, ports.valueBytesMax)
        return value === undefined ? { gap: {} } : { message: { channel, value } }
      },
      content,
      growthBytes(raw, request.acceptLz4, ports.valueBytesMax),
    )
  }
  const name = nameOrPattern(request.channel, request.pattern, 'Subscribe needs a channel or a pattern')
  await share(name, { acceptsLz4: request.acceptLz4, onMessage, interrupted: reportGap }, ports)
}

/** Starts the stream once the subscriber is registered, and removes the subscriber when the stream ends. */
async function share(name: string | KeyPattern, subscriber: Subscriber, ports: FeedPorts): Promise<void> {
  const { client, outbox, options, ended, scheduler, noteAllocated } = ports
  const { core, handle } = client
  const all = core.features.get(sharedSubscriptions)
  const key = JSON.stringify([handle.name, name])
  const shared =
    all.get(key) ??
    new SharedSubscription<RawValue, Subscriber>(
      new RegionCalls(core, handle),
      name,
      deliverer(noteAllocated),
    )
  all.set(key, shared)
  shared.subscribers.add(subscriber)
  try {
    // The update may wait behind that of a more patient stream, for which this stream allows one more timeout.
    const timeoutMs = core.timeoutMs(options)
    await within(scheduler, 2 * timeoutMs, Promise.race([shared.update(timeoutMs), ended]), () =>
      Promise.reject(new CacheError('TIMEOUT', 'a node did not confirm the subscription in time: try again')),
    )
    if (options.signal?.aborted !== true) outbox.start({ started: {} })
    await ended
  } finally {
    shared.subscribers.delete(subscriber)
    if (shared.subscribers.size === 0) all.delete(key)
    // If a node is not reached now, it learns the number of subscribers when the connection is restored.
    shared.update().catch(() => {})
  }
}

function deliverer(
  noteAllocated: FeedPorts['noteAllocated'],
): (subscribers: ReadonlySet<Subscriber>, raw: RawValue, channel: string) => void {
  return (subscribers, raw, channel) => {
    // Each subscription gets a frame of its own, also if the message is then dropped.
    noteAllocated(raw.bytes.length)
    const bytes = channel.length + raw.bytes.length
    // Streams that accept compressed values may get a different reply.
    const asStored: Content = { bytes, queueCount: 0 }
    const expanded: Content = { bytes, queueCount: 0 }
    for (const one of subscribers) one.onMessage(raw, channel, one.acceptsLz4 ? asStored : expanded)
  }
}

/**
 * Feeds a Watch stream. When the outbox is full, the watch is closed, and it resumes from its cursor once the outbox is
 * empty. During that pause, new changes stay in the logs of the nodes.
 */
async function watch(request: StreamRequests['watch'], ports: FeedPorts): Promise<void> {
  const { outbox, options, scheduler, valueBytesMax, sharedChanges } = ports
  const stream: WatchStream = { acceptLz4: request.acceptLz4, valueBytesMax, sharedChanges }
  const name = nameOrPattern(request.key, request.pattern, 'Watch needs a key or a pattern')
  const from = request.cursor
  outbox.method = 'watch'
  let changes = await ports.watch(name, from === '' ? options : { ...options, from })
  outbox.start({ started: {}, cursor: changes.cursor })
  for (;;) {
    // The cast is safe, because every watch is an OpenWatch.
    const openWatch = changes as OpenWatch
    openWatch.onPermissionDenied = ports.fail
    let isPausing = false
    for await (const change of changes) {
      outbox.queue(new QueuedChange(change, openWatch.readPositions, stream))
      if (isPausing || !outbox.isFull) continue
      isPausing = true
      // Close the watch only after the changes already received are queued. A cursor in the middle of an atomic group
      // would repeat some of the group's changes.
      scheduler.endOfTurn(() => void changes.close())
    }
    await outbox.whenEmpty()
    if (options.signal?.aborted === true) return
    changes = await resume(name, changes.cursor, ports)
  }
}

/** Reopens the watch with retries, so that the stream survives a failover that outlasts the timeout of a call. */
function resume(name: string | KeyPattern, from: string, ports: FeedPorts): Promise<Watch<RawValue>> {
  const { options } = ports
  return retrying(ports, RETRY, options.signal, () => ports.watch(name, { ...options, from }))
}

function nameOrPattern(
  exactName: string | undefined,
  pattern: string | undefined,
  errorMessage: string,
): string | { pattern: string } {
  if (pattern !== undefined) return { pattern }
  if (exactName === undefined) throw invalidArgument(errorMessage)
  return exactName
}
