/**
 * Publishes steadily during planned operations, to native subscribers and to those of a proxy. All reach their nodes
 * directly, but the native clients may be given only the address of a load balancer. No `publish` may fail or count too few subscribers, and each message must arrive once and in order.
 */

import { every } from '../../../src/kernel/scheduler.ts'
import { simulatedProxy } from '../../support/redis/simulated-proxy.ts'
import { LoadBalancer } from '../harness/load-balancer.ts'
import { addClientLatency, type CallerParts } from './deployment.ts'

export const MESSAGE_HOSTS = ['publisher', 'subscriber', 'message-proxy'] as const
const CHANNELS = Array.from({ length: 8 }, (_, i) => `news:${i}`)
const SUBSCRIBERS = 4
const INTERVAL_MS = 20
const LARGE_EVERY = 199
/** The second size travels on the stream for large values. */
const PADDINGS = [' '.repeat(150_000), ' '.repeat(150_000), ' '.repeat(1_100_000)]
const ENTRANCE = 'entrance:7401'

/** Resolves with a function that ends the traffic, and returns what went wrong. */
export async function startMessageTraffic(
  parts: Pick<CallerParts, 'cluster' | 'workload'>,
  hasOneAddress: boolean,
): Promise<() => Promise<string[]>> {
  const { cluster } = parts
  for (const host of MESSAGE_HOSTS) addClientLatency(parts, host)
  if (hasOneAddress) {
    const balancer = new LoadBalancer(cluster, { chooses: 'in turn', noticeMs: 1000, redispatches: true })
    cluster.network.resolve = (host, address) => (address === ENTRANCE ? balancer.choose(host) : address)
  }
  const settings = { timeout: '5s', compression: false, ...(hasOneAddress && { nodes: [ENTRANCE] }) }
  const publisher = await cluster.connect(settings, 'publisher')
  const subscriber = await cluster.connect(settings, 'subscriber')
  const proxy = await simulatedProxy(cluster, 'message-proxy')
  const problems: string[] = []
  const report = (what: string): void =>
    void problems.push(`at ${Math.round(cluster.time.monotonicMs())} ms, ${what}`)
  const options = { onMissed: () => report('a subscriber has a gap') }
  const [byChannel, byPattern]: [string[], string[]] = [[], []]
  const [redisPublisher, redisByChannel, redisByPattern] = [proxy.connect(), proxy.connect(), proxy.connect()]
  await cluster.run(
    Promise.all([
      ...CHANNELS.map((channel) =>
        subscriber.subscribe(channel, (text) => byChannel.push(String(text)), options),
      ),
      subscriber.subscribe({ pattern: 'news:*' }, (text) => byPattern.push(String(text)), options),
      ...CHANNELS.map((channel) => redisByChannel.send('SUBSCRIBE', channel)),
      redisByPattern.send('PSUBSCRIBE', 'news:*'),
    ]),
  )
  const calls: Promise<void>[] = []
  const timer = every(cluster.time, INTERVAL_MS, () => {
    const number = calls.length
    const channel = CHANNELS[number % CHANNELS.length] as string
    const text = `m${number}${number % LARGE_EVERY === 0 ? PADDINGS[number % PADDINGS.length] : ''}`
    const reply =
      number % 2 === 0
        ? (number % 4 === 0 ? publisher : subscriber)
            .publish(channel, text)
            .then((count) => `:${count}`, String)
        : redisPublisher.send('PUBLISH', channel, text)
    calls.push(
      reply.then((result) =>
        result === `:${SUBSCRIBERS}` ? undefined : report(`publish ends with ${result}`),
      ),
    )
  })
  return async () => {
    timer.cancel()
    await cluster.run(Promise.all(calls))
    await cluster.time.advance(500)
    const inboxes = {
      byChannel,
      byPattern,
      redisByChannel: redisByChannel.messages,
      redisByPattern: redisByPattern.messages,
    }
    for (const [name, messages] of Object.entries(inboxes)) {
      const next = CHANNELS.map((_, i) => i)
      for (const message of messages) {
        const number = Number(/m(\d+)/.exec(String(message))?.[1])
        if (next[number % next.length] !== number) report(`${name} has got message ${number} out of order`)
        next[number % next.length] = number + next.length
      }
      if (messages.length !== calls.length)
        report(`${name} has ${messages.length} of ${calls.length} messages`)
    }
    return problems.slice(0, 5)
  }
}
