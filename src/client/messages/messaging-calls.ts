/** `publish` and `subscribe` of a region. */

import { CacheError, invalidArgument, throwIfAborted } from '../../kernel/errors.ts'
import { checkType, refuseUnknown } from '../../kernel/option-checks.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import type { ClientCore } from '../client-core.ts'
import type { PublishOptions } from '../options/client-options.ts'
import type { SubscribeOptions } from '../options/methods.ts'
import { encodePattern } from '../searches/scan.ts'
import { describeSubscriberCount } from './message-calls.ts'
import { Messaging, type OpenSubscription } from './messaging.ts'
import type { MessageHandler, Subscription } from './subscription.ts'

/** The channels whose names match a glob pattern (`* ? [abc] \`). */
export interface ChannelPattern {
  readonly pattern: string
}

function messaging(core: ClientCore): Messaging {
  return new Messaging(core)
}

export function publish(
  calls: RegionCalls,
  channel: string,
  message: unknown,
  rawOptions: PublishOptions | undefined,
): Promise<number> {
  const { core, region } = calls
  return calls.enter('publish', channel, rawOptions, (options) => {
    checkChannel(channel)
    return core.features
      .get(messaging)
      .publisher.publish(region, channel, message, core.deadline(options), options)
  })
}

/** Resolves once the subscription is registered at every node that serves a matching channel. */
export function subscribe<T>(
  calls: RegionCalls,
  name: string | ChannelPattern,
  handler: MessageHandler<T> | undefined,
  rawOptions: SubscribeOptions | undefined,
): Promise<Subscription<T>> {
  return calls.enterSteps(
    'subscribe',
    typeof name === 'string' ? name : name?.pattern,
    rawOptions,
    async (options) => (await openSubscription(calls, name, handler, options, 1)).inbox as Subscription<T>,
  )
}

/**
 * Opens and registers a subscription.
 * @param weight how much the subscription adds to the receiver count that `publish` returns
 */
export async function openSubscription<T>(
  { core, region }: RegionCalls,
  name: string | ChannelPattern,
  handler: MessageHandler<T> | undefined,
  options: SubscribeOptions | undefined,
  weight: number,
): Promise<OpenSubscription> {
  const { onMissed, signal } = options ?? {}
  if (handler !== undefined) checkType(handler, 'the handler of subscribe', 'function')
  if (onMissed !== undefined) checkType(onMissed, 'onMissed', 'function')
  throwIfAborted(signal)
  const deadline = { ...core.deadline(options) }
  const subscribedName = { region, ...parseChannelOrPattern(region.prefix, name) }
  const subscription = core.features
    .get(messaging)
    .open(subscribedName, handler as MessageHandler | undefined, onMissed)
  const { registration, inbox } = subscription
  registration.weight = weight
  inbox.hold()
  try {
    await registration.begin(deadline, signal)
    throwIfAborted(signal)
    if (inbox.closed) throw new CacheError('CLOSED', 'the client was closed')
  } catch (error) {
    void inbox.close()
    throw error
  }
  if (signal !== undefined) inbox.onEnd = core.signals.watch(signal, () => void inbox.close())
  inbox.release()
  return subscription
}

/** Counts the subscribers of a channel, without the subscribers of patterns. */
export function countSubscribers(calls: RegionCalls, channel: string): Promise<number> {
  return calls.request(describeSubscriberCount(calls.region, channel))
}

function parseChannelOrPattern(
  prefix: string,
  name: string | ChannelPattern,
): { channel: string | undefined; pattern: Uint8Array } {
  if (typeof name === 'object' && name !== null && 'pattern' in name) {
    refuseUnknown(name, ['pattern'], 'the first argument of subscribe')
    return { channel: undefined, pattern: encodePattern(prefix, name.pattern) }
  }
  checkChannel(name)
  return { channel: name, pattern: new Uint8Array(0) }
}

/** Refuses `*` in a channel name, because a pattern passed as a channel would silently match nothing. */
function checkChannel(channel: unknown): void {
  if (typeof channel !== 'string' || channel === '')
    throw invalidArgument("a channel is a string of at least one character, such as 'orders'")
  if (channel.includes('*'))
    throw invalidArgument(
      `the name of a channel has no "*": to subscribe to several, use subscribe({ pattern: ${JSON.stringify(channel)} })`,
    )
}
