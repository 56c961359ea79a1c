/** The commands that publish messages, subscribe to them, and count subscribers. */

import { toCacheError } from '../../kernel/errors.ts'
import { Glob } from '../../kernel/glob/glob.ts'
import { channelOf } from '../data/names.ts'
import { PIPELINE_MAX } from '../limits.ts'
import { quoted, unsupported } from '../resp/errors.ts'
import type { Binary, Reply } from '../resp/reply.ts'
import { type FanOut, MESSAGE_DATABASE, type Prefix } from './fan-out.ts'
import type { Session } from './session.ts'

const EVENTS = ['expired', 'evicted', 'expire', 'del', 'set']
const NOTIFICATION_ADVICE = 'a ringcache client can watch keys'

export async function publish(session: Session, [channel = '', message]: readonly Binary[]): Promise<Reply> {
  const { cache } = await session.database(MESSAGE_DATABASE)
  try {
    return await cache.publish(channelOf(channel), message)
  } catch (error) {
    // OUTCOME_UNKNOWN means that the channel's node has failed, so the message may be lost. At-most-once delivery
    // allows such a loss, so the proxy neither resends the message nor returns an error.
    if (toCacheError(error).code !== 'OUTCOME_UNKNOWN') throw error
    session.ports.missed()
    return 0
  }
}

export async function subscribe(session: Session, prefix: Prefix, names: readonly Binary[]): Promise<Reply> {
  if (names.some((name) => /^__key(space|event)@/.test(name)))
    throw unsupported('keyspace notifications', NOTIFICATION_ADVICE)
  let reply: Reply
  try {
    reply = await session.subscriptions.add(await fanOutOf(session), prefix, names)
  } catch (error) {
    // During an outage, the connection is closed so that the client reconnects and subscribes again. After a mere error
    // reply, the client would stay connected without its subscriptions.
    if (isOutage(error)) session.ports.disconnected()
    throw error
  }
  const suspect = prefix === 'p' ? [...new Set(names)].find(suggestsNotifications) : undefined
  if (suspect !== undefined)
    session.ports.warn(
      `PSUBSCRIBE ${quoted(suspect)} seems to wait for keyspace notifications, which the proxy never sends: ${NOTIFICATION_ADVICE}`,
    )
  return reply
}

export async function pubsub(session: Session, [word = '', ...names]: readonly Binary[]): Promise<Reply> {
  if (word.toLowerCase() !== 'numsub')
    throw unsupported(`PUBSUB ${quoted(word)}`, 'ask for known channels with PUBSUB NUMSUB')
  const fanOut = await fanOutOf(session)
  const counts: number[] = []
  for (let at = 0; at < names.length; at += PIPELINE_MAX)
    counts.push(...(await Promise.all(names.slice(at, at + PIPELINE_MAX).map((name) => fanOut.count(name)))))
  return names.flatMap((name, i) => [name, counts[i] ?? 0])
}

function isOutage(error: unknown): boolean {
  const { code, retryable } = toCacheError(error)
  return code === 'OUTCOME_UNKNOWN' || (retryable && code !== 'OVERLOADED')
}

async function fanOutOf(session: Session): Promise<FanOut> {
  const { fanOut } = await session.login()
  await session.database(MESSAGE_DATABASE)
  return fanOut
}

/**
 * Returns whether a PSUBSCRIBE pattern seems intended for Redis keyspace notifications. This is assumed if the start of
 * the pattern matches `__keyspace@0__` or `__keyevent@0__`, or if the whole pattern matches the channel of a common
 * event such as `expired`.
 */
function suggestsNotifications(pattern: Binary): boolean {
  const general = pattern.replace(/@[^_*]+/, '@0')
  const start = /^[*?]*[^*:]*/.exec(general)?.[0] ?? ''
  return (
    matches(`${start}*`, ['__keyspace@0__', '__keyevent@0__']) ||
    matches(
      general,
      EVENTS.map((event) => `__keyevent@0__:${event}`),
    )
  )
}

/**
 * Returns whether the pattern matches any of the channels. Returns false for a pattern that consists only of wildcards,
 * because such a pattern is not aimed at these channels in particular.
 */
function matches(pattern: Binary, channels: readonly string[]): boolean {
  const glob = new Glob(Buffer.from(pattern, 'latin1'))
  return /[^*?:]/.test(pattern) && channels.some((name) => glob.matches(Buffer.from(name), 0, name.length))
}
