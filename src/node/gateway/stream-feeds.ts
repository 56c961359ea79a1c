/**
 * Feeds the outbox of a stream from a subscription or a watch of the client, until the signal of `options` fires.
 *
 * Invariant: the reader gets every message or change, or a `gap` reply that reports the loss. Nothing waits in the
 * client, whose buffers are sized for a process with a few subscriptions.
 */

import type { CacheClient } from '../../client/cache-client.ts'
import type { RawValue } from '../../client/codecs/raw-value.ts'
import type { CallOptions } from '../../client/options/client-options.ts'
import type { Change, KeyPattern, OpenWatch, Watch } from '../../client/watching/watch.ts'
import { type CacheError, invalidArgument } from '../../kernel/errors.ts'
import { type Retry, retrying } from '../../kernel/retrying.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import type { ValueMessage } from '../../wire/cache-service.ts'
import type { ChangeTypeName, StreamRequests, WatchReply } from '../../wire/cache-streams.ts'
import type { Outbox } from './outbox.ts'
import { valueMessage } from './value-message.ts'

export interface FeedPorts {
  readonly client: CacheClient<RawValue>
  readonly outbox: Outbox
  readonly options: CallOptions
  /** Resolves when the signal has fired. */
  readonly ended: Promise<void>
  /** Ends the stream with this status. */
  fail(error: CacheError): void
  readonly scheduler: Scheduler
  readonly valueBytesMax: number
}

type Feeds = {
  readonly [Method in keyof StreamRequests]: (
    request: StreamRequests[Method],
    ports: FeedPorts,
  ) => Promise<void>
}

export const FEEDS: Feeds = { subscribe, watch }

const RETRY: Retry = { firstMs: 20, maxMs: 1000, goesOn: ({ retryable }) => retryable }

const CHANGE_TYPES: Readonly<Record<Exclude<Change['type'], 'missed'>, ChangeTypeName>> = {
  set: 'CHANGE_SET',
  delete: 'CHANGE_DELETE',
  expire: 'CHANGE_EXPIRE',
  evict: 'CHANGE_EVICT',
}

async function subscribe(request: StreamRequests['subscribe'], ports: FeedPorts): Promise<void> {
  const { client, outbox, options } = ports
  /** The newest queued reply, if it is a gap. It covers further losses too, so no second gap is queued. */
  let openGap: object | undefined
  const missed = (): void => {
    if (openGap !== undefined) return
    const gap = {}
    openGap = gap
    outbox.add(() => {
      if (openGap === gap) openGap = undefined
      return { gap }
    })
  }
  const received = (raw: RawValue, channel: string): void => {
    if (outbox.isFull) {
      missed()
      return
    }
    openGap = undefined
    outbox.add(() => {
      const value = readable(raw, request.acceptLz4, ports.valueBytesMax)
      return value === undefined ? { gap: {} } : { message: { channel, value } }
    }, channel.length + raw.bytes.length)
  }
  const name = nameOf(request.channel, request.pattern, 'Subscribe needs a channel or a pattern')
  await client.subscribe(name, received, { ...options, onMissed: missed })
  outbox.start({ started: {} })
  await ports.ended
}

/**
 * Closes the watch when the outbox is full, and resumes from its cursor once the outbox is empty. Meanwhile the changes
 * wait in the logs of the nodes.
 */
async function watch(request: StreamRequests['watch'], ports: FeedPorts): Promise<void> {
  const { client, outbox, options, scheduler } = ports
  const name = nameOf(request.key, request.pattern, 'Watch needs a key or a pattern')
  const from = request.cursor
  let changes = await client.watch(name, from === '' ? options : { ...options, from })
  outbox.start({ started: {}, cursor: changes.cursor })
  for (;;) {
    // The cast is safe, because every watch is an OpenWatch. Its hook `refused` is not public, because applications get
    // a warning instead.
    ;(changes as OpenWatch).refused = ports.fail
    let isPausing = false
    for await (const change of changes) {
      const bytes =
        change.type === 'missed' ? 0 : change.key.length + (valueOfChange(change)?.bytes.length ?? 0)
      outbox.add(() => watchReply(change, request.acceptLz4, ports.valueBytesMax), bytes)
      if (isPausing || !outbox.isFull) continue
      isPausing = true
      // Close only after the changes already received, because resuming inside an atomic group would repeat a part of
      // it.
      scheduler.endOfTurn(() => void changes.close())
    }
    await outbox.emptied()
    if (options.signal?.aborted === true) return
    changes = await resume(name, changes.cursor, ports)
  }
}

/** Reopens the watch with retries, so that the stream survives a failover that outlasts the timeout of a call. */
function resume(name: string | KeyPattern, from: string, ports: FeedPorts): Promise<Watch<RawValue>> {
  const { client, options } = ports
  return retrying(ports, RETRY, options.signal, () => client.watch(name, { ...options, from }))
}

function watchReply(change: Change<RawValue>, acceptLz4: boolean, valueBytesMax: number): WatchReply {
  const { cursor } = change
  if (change.type === 'missed') return { gap: {}, cursor }
  const what = { type: CHANGE_TYPES[change.type], key: change.key }
  const raw = valueOfChange(change)
  if (raw === undefined) return { change: what, cursor }
  const value = readable(raw, acceptLz4, valueBytesMax)
  return value === undefined ? { gap: {}, cursor } : { change: { ...what, value }, cursor }
}

function valueOfChange(change: Change<RawValue>): RawValue | undefined {
  return change.type === 'set' ? change.value : undefined
}

/** Returns undefined for a value that cannot be converted, because one writer's bad value must not end the stream. */
function readable(raw: RawValue, acceptLz4: boolean, valueBytesMax: number): ValueMessage | undefined {
  try {
    return valueMessage(raw, acceptLz4, valueBytesMax)
  } catch {
    return undefined
  }
}

function nameOf(
  one: string | undefined,
  pattern: string | undefined,
  missing: string,
): string | { pattern: string } {
  if (pattern !== undefined) return { pattern }
  if (one === undefined) throw invalidArgument(missing)
  return one
}
