/**
 * Simulates an application that publishes and subscribes to channels. `MessageWitness` records the messages that all
 * such applications publish.
 *
 * A subscriber must get each message at most once, in the order in which its publisher sent it, and only from
 * subscribed channels. If a message published during the subscription does not arrive, the subscriber must later be
 * notified that it has missed messages.
 */

import { createHash } from 'node:crypto'
import type { Cache } from '../../../src/client/cache.ts'
import type { Subscription } from '../../../src/client/messages/subscription.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { integerBetween, type SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'

const CHANNELS = ['news-0', 'news-1', 'news-2', 'talk']
const PATTERN = 'news-*'
const SUBSCRIPTIONS_MAX = 6
/** Some messages are uploaded, on either stream. Their padding cannot be compressed. */
const LARGE_EVERY = 13
const LARGE_BYTES = [70_000, 120_000, 70_000, 120_000, 1_100_000]
const NOISE = createHash('shake128', { outputLength: Math.max(...LARGE_BYTES) }).digest()
/** The longest that a client takes to notice that it is cut off from a node. */
const NOTIFICATION_MS_MAX = 10_000
/** The maximum time by which a call may overrun its timeout. */
const LATE_MS = 100

interface Published {
  readonly publisher: string
  readonly channel: string
  readonly n: number
  readonly beganMs: number
  /**
   * The state of the `publish` call. `doubtful` means that the call succeeded shortly after a machine was suspended. An
   * outdated primary may then have accepted the message, so its delivery is not checked.
   */
  outcome: 'open' | 'done' | 'failed' | 'unknown' | 'doubtful'
}

interface SubscriptionRecord {
  readonly subscription: () => Subscription | undefined
  /** The subscribed channel, or undefined for a subscription to `PATTERN`. */
  readonly channel: string | undefined
  liveMs: number
  endedMs: number
  /** The times at which the subscription was notified of missed messages. */
  readonly missedMs: number[]
  readonly messages: Set<Published>
  /** The number of the newest received message, keyed by publisher and channel. */
  readonly newest: Map<string, number>
}

export class MessageWitness {
  readonly published: Published[] = []
  readonly #byName = new Map<string, Published>()
  readonly #nowMs: () => number

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs
  }

  get nowMs(): number {
    return this.#nowMs()
  }

  find(publisher: string, channel: string, n: number): Published | undefined {
    return this.#byName.get(`${publisher} ${channel} ${n}`)
  }

  add(one: Published): void {
    this.published.push(one)
    this.#byName.set(`${one.publisher} ${one.channel} ${one.n}`, one)
  }
}

export interface MessagingPorts {
  readonly name: string
  readonly cache: Cache
  readonly host: SimulatedHost
  readonly random: SeededRandom
  readonly witness: MessageWitness
  readonly timeoutMs: number
  readonly thinkMaxMs: number
  /** Returns whether a lease may have lasted too long, because a machine was suspended and its clocks stopped. */
  areLeasesDoubtful(): boolean
  violation(what: string): void
  readonly say: ((line: string) => void) | undefined
}

export class MessagingApplication {
  readonly #ports: MessagingPorts
  readonly #subscriptions: SubscriptionRecord[] = []
  #next = 0
  /** The number of published messages that were acknowledged. */
  messages = 0
  gaps = 0

  constructor(ports: MessagingPorts) {
    this.#ports = ports
  }

  async run(enough: () => boolean): Promise<void> {
    const { random, thinkMaxMs } = this.#ports
    while (!enough()) {
      await sleep(this.#ports.host, uniform(random) * thinkMaxMs)
      const dice = uniform(random)
      if (dice < 0.08) await this.#subscribe()
      else if (dice < 0.1) await this.#close()
      else await this.#publishSome()
    }
  }

  /**
   * Checks, after the cluster has healed, that a new message reaches every open subscription of the applications in
   * `all`.
   */
  async finish(all: readonly MessagingApplication[]): Promise<void> {
    for (const channel of CHANNELS) {
      const live = all.flatMap((application) =>
        application.#subscriptions.filter(
          (seen) => seen.endedMs === Number.POSITIVE_INFINITY && matchesChannel(seen, channel),
        ),
      )
      let problem: string | undefined = 'not tried'
      // Try several times, because partitions may still be returning to their preferred primaries.
      for (let left = 10; problem !== undefined && left > 0; left--)
        problem = await this.#reach(channel, live)
      if (problem !== undefined) this.#ports.violation(`${channel} after all has healed: ${problem}`)
    }
  }

  async #reach(channel: string, live: readonly SubscriptionRecord[]): Promise<string | undefined> {
    const one = this.#registerMessage(channel)
    try {
      const count = await this.#ports.cache.publish(channel, this.#body(one), { timeout: 10_000 })
      one.outcome = 'done'
      await sleep(this.#ports.host, 500)
      const reached = live.filter((seen) => seen.messages.has(one)).length
      if (count >= live.length && reached === live.length) return undefined
      return `a message was sent to ${count} and reached ${reached} of ${live.length} subscriptions`
    } catch (error) {
      one.outcome = 'unknown'
      return String(error)
    }
  }

  /** Checks that each message that did not arrive was reported as missed. Call this at the end of the run. */
  check(): void {
    const { name, witness, violation } = this.#ports
    for (const seen of this.#subscriptions) {
      for (const one of witness.published) {
        const wasLive = one.beganMs >= seen.liveMs && one.beganMs < seen.endedMs - NOTIFICATION_MS_MAX
        if (
          one.outcome !== 'done' ||
          !wasLive ||
          !matchesChannel(seen, one.channel) ||
          seen.messages.has(one)
        )
          continue
        if (seen.missedMs.some((ms) => ms >= one.beganMs)) continue
        violation(
          `${name} was not told that it missed ${describe(one)} of ${one.beganMs.toFixed(1)} (live since ${seen.liveMs.toFixed(1)}, told at ${seen.missedMs.map((ms) => ms.toFixed(1)).join()})`,
        )
      }
    }
  }

  async #subscribe(): Promise<void> {
    const { cache, random, witness, violation } = this.#ports
    if (
      this.#subscriptions.filter((one) => !(one.subscription()?.closed ?? true)).length >= SUBSCRIPTIONS_MAX
    )
      return
    const isPattern = uniform(random) < 0.3
    const channel = isPattern ? undefined : (CHANNELS[integerBetween(random, 0, 3)] as string)
    let subscription: Subscription | undefined
    const seen: SubscriptionRecord = {
      subscription: () => subscription,
      channel,
      liveMs: Number.POSITIVE_INFINITY,
      endedMs: Number.POSITIVE_INFINITY,
      missedMs: [],
      messages: new Set(),
      newest: new Map(),
    }
    const beganMs = this.#ports.host.monotonicMs()
    await this.#attempt('subscribe', beganMs, async () => {
      const name = channel ?? { pattern: PATTERN }
      subscription = await cache.subscribe<[string, string, number]>(
        name,
        (message, from) => this.#receive(seen, from, message),
        {
          onMissed: () => {
            this.gaps++
            seen.missedMs.push(witness.nowMs)
          },
        },
      )
      seen.liveMs = witness.nowMs
      this.#subscriptions.push(seen)
      if (seen.missedMs.length > 0) violation('a subscription missed something before it was live')
    })
  }

  async #close(): Promise<void> {
    const { random, witness } = this.#ports
    const open = this.#subscriptions.filter((one) => one.endedMs === Number.POSITIVE_INFINITY)
    const seen = open[integerBetween(random, 0, Math.max(0, open.length - 1))]
    if (seen === undefined) return
    seen.endedMs = witness.nowMs
    const subscription = seen.subscription()
    const gaps = subscription?.gaps ?? 0
    const closed = subscription?.close()
    // If `close` has increased the gap count, treat that as a notification of missed messages. This happens when a
    // subscription is closed while its delivery is interrupted.
    if ((subscription?.gaps ?? 0) > gaps) seen.missedMs.push(witness.nowMs)
    await closed
  }

  #receive(seen: SubscriptionRecord, channel: string, [publisher, to, n]: [string, string, number]): void {
    const { name, witness, violation } = this.#ports
    const one = witness.find(publisher, to, n)
    if (one === undefined || to !== channel || !matchesChannel(seen, channel)) {
      violation(`${name} got a message of ${to} from ${channel}`)
      return
    }
    const source = `${publisher} ${channel}`
    const newest = seen.newest.get(source) ?? -1
    if (n <= newest) violation(`${name} got ${describe(one)} after ${newest}`)
    seen.newest.set(source, n)
    seen.messages.add(one)
    if (one.outcome === 'failed') violation(`${name} got ${describe(one)}, which was reported as failed`)
    if (seen.subscription() === undefined) violation(`${name} got a message before it was live`)
    if (seen.endedMs < witness.nowMs) violation(`${name} got a message after it closed the subscription`)
  }

  /** Publishes several messages concurrently to one random channel. */
  async #publishSome(): Promise<void> {
    const { random } = this.#ports
    const channel = CHANNELS[integerBetween(random, 0, 3)] as string
    const count = integerBetween(random, 1, 4)
    await Promise.all(Array.from({ length: count }, () => this.#publish(channel)))
  }

  async #publish(channel: string): Promise<void> {
    const { cache, host, areLeasesDoubtful, witness, violation } = this.#ports
    const one = this.#registerMessage(channel)
    let isDoubtful = areLeasesDoubtful()
    await this.#attempt(
      'publish',
      host.monotonicMs(),
      async () => {
        await cache.publish(channel, this.#body(one))
        isDoubtful ||= areLeasesDoubtful()
        one.outcome = isDoubtful ? 'doubtful' : 'done'
        this.messages++
      },
      ({ outcome }) => {
        one.outcome = outcome === 'none' ? 'failed' : 'unknown'
        const isSeen = this.#subscriptions.some((seen) => seen.messages.has(one))
        if (one.outcome === 'failed' && isSeen) violation(`${describe(one)} failed, though it arrived`)
      },
    )
    this.#ports.say?.(
      `${describe(one)} ${one.outcome} (began ${one.beganMs.toFixed(1)}, ${witness.published.length})`,
    )
  }

  #registerMessage(channel: string): Published {
    const { name, witness } = this.#ports
    const one: Published = {
      publisher: name,
      channel,
      n: this.#next++,
      beganMs: witness.nowMs,
      outcome: 'open',
    }
    witness.add(one)
    return one
  }

  #body({ publisher, channel, n }: Published): [string, string, number, Uint8Array?] {
    if (n % LARGE_EVERY !== 0) return [publisher, channel, n]
    return [publisher, channel, n, NOISE.subarray(0, LARGE_BYTES[(n / LARGE_EVERY) % LARGE_BYTES.length])]
  }

  async #attempt(
    what: string,
    beganMs: number,
    call: () => Promise<void>,
    failed?: (error: CacheError) => void,
  ): Promise<void> {
    const { host, timeoutMs, violation } = this.#ports
    try {
      await call()
    } catch (error) {
      if (!(error instanceof CacheError) || error.code === 'INTERNAL') violation(`${what}: ${String(error)}`)
      else failed?.(error)
    }
    const tookMs = host.monotonicMs() - beganMs
    if (tookMs > timeoutMs + LATE_MS && !host.lostTimeWithin(tookMs))
      violation(`${what} took ${tookMs.toFixed()} ms, with a timeout of ${timeoutMs}`)
  }
}

function matchesChannel({ channel }: SubscriptionRecord, published: string): boolean {
  return channel === undefined ? published.startsWith('news-') : channel === published
}

function describe({ publisher, channel, n }: Published): string {
  return `message ${n} of ${publisher} to ${channel}`
}
