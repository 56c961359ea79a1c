/** `publish` and `subscribe` of a region. */

import { CacheError, throwIfAborted, toCacheError } from '../../kernel/errors.ts'
import type { Duration } from '../../kernel/units.ts'
import { watchSignal } from '../calls/call.ts'
import { rejectWithCallers } from '../calls/call-error.ts'
import type { RegionCalls } from '../operations/many-keys.ts'
import type { CallOptions, PublishOptions } from '../options/client-options.ts'
import { encodePattern } from '../searches/scan.ts'
import type { MessageHandler, Subscription } from './subscription.ts'

/** The channels whose names match a glob pattern (`* ? [abc] \`). */
export interface ChannelPattern {
  readonly pattern: string
}

export interface SubscribeOptions extends CallOptions {
  /** Time limit for the subscription to become live. Default: the client's `timeout` (2 s). At most 30 s. */
  readonly timeout?: Duration
  /** Closes the subscription, or gives it up if it is not live yet. */
  readonly signal?: AbortSignal
  /**
   * Called when messages were dropped, or may have been lost: once for a run of dropped ones, and after a gap when
   * messages arrive again. Whoever keeps copies of data can then read it again. If a loop has older messages to read, it is
   * called again in the place where messages are missing.
   */
  readonly onMissed?: () => void
}

export async function publish(
  { starter, region }: RegionCalls,
  channel: string,
  message: unknown,
  given: PublishOptions | undefined,
): Promise<number> {
  try {
    const { core } = starter
    const options = starter.check('publish', given)
    checkChannel(channel)
    return core.messaging.publisher.publish(region, channel, message, core.budget(options), options)
  } catch (error) {
    return rejectWithCallers(starter.failure(error, 'publish', channel))
  }
}

/** Resolves once every node that may publish to the name knows of the subscription. */
export async function subscribe<T>(
  { starter, region }: RegionCalls,
  name: string | ChannelPattern,
  handler: MessageHandler<T> | undefined,
  given: SubscribeOptions | undefined,
): Promise<Subscription<T>> {
  const { core } = starter
  let close = async (): Promise<void> => {}
  try {
    const options = starter.check('subscribe', given)
    const { onMissed, signal } = options ?? {}
    checkFunction(handler, 'the handler of subscribe')
    checkFunction(onMissed, 'onMissed')
    throwIfAborted(signal)
    const { deadlineMs, timeoutMs } = core.budget(options)
    const { registration, inbox } = core.messaging.open(
      { region, ...nameOf(region.prefix, name) },
      handler as MessageHandler | undefined,
      onMissed,
    )
    close = () => inbox.close()
    await registration.begin({ deadlineMs, timeoutMs }, (call) => {
      if (signal !== undefined) watchSignal(call, signal, core)
    })
    throwIfAborted(signal)
    if (inbox.closed) throw new CacheError('CLOSED', 'the client was closed')
    if (signal !== undefined) inbox.ended = core.signals.watch(signal, () => void inbox.close())
    return inbox as Subscription<T>
  } catch (error) {
    void close()
    const shown = typeof name === 'string' ? name : name?.pattern
    return rejectWithCallers(starter.failure(toCacheError(error), 'subscribe', shown))
  }
}

function nameOf(
  prefix: string,
  name: string | ChannelPattern,
): { channel: string | undefined; pattern: Uint8Array } {
  if (typeof name === 'object' && name !== null && 'pattern' in name)
    return { channel: undefined, pattern: encodePattern(prefix, name.pattern) }
  checkChannel(name)
  return { channel: name, pattern: new Uint8Array(0) }
}

/** A channel can't be taken for a pattern, or the other way round: neither call would ever tell. */
function checkChannel(channel: unknown): void {
  if (typeof channel !== 'string' || channel === '')
    throw new CacheError(
      'INVALID_ARGUMENT',
      "a channel is a string of at least one character, such as 'orders'",
    )
  if (channel.includes('*'))
    throw new CacheError(
      'INVALID_ARGUMENT',
      `the name of a channel has no "*": to subscribe to several, use subscribe({ pattern: ${JSON.stringify(channel)} })`,
    )
}

function checkFunction(given: unknown, what: string): void {
  if (given !== undefined && typeof given !== 'function')
    throw new CacheError('INVALID_ARGUMENT', `${what} must be a function`)
}
