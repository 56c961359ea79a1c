/**
 * Simulates a Kafka-like broker on virtual time. Each site appends to its own log, and the other sites read that log
 * from their committed offsets. Acknowledgements get lost, readers rewind, and retention removes messages that were not
 * read yet.
 *
 * The log of the site `eu` is on the machine `eu-log`, so that cuts of the simulated network also affect the log.
 */

import { CacheError } from '../../../src/kernel/errors.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import type { Bus, BusContext } from '../../../src/sites/bus.ts'
import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import type { SimulatedNetwork } from '../../../src/testing/simulated-network.ts'
import type { World } from './world.ts'

interface Log {
  readonly messages: Uint8Array[]
  /** The offset of the oldest message that is kept. */
  first: number
  /** Maps each reading site to the offset after the last message that the site has applied. */
  readonly committed: Map<string, number>
}

export class LogBroker {
  readonly #world: World
  readonly #network: SimulatedNetwork
  readonly #logs = new Map<string, Log>()
  readonly #messageBytesMax: number
  /** Whether the broker occasionally loses acknowledgements and repeats messages. */
  isMoody = false

  constructor(world: World, network: SimulatedNetwork) {
    this.#world = world
    this.#network = network
    this.#messageBytesMax = world.pick([20_000, 900_000])
  }

  /** Removes all messages of a site, as if they had become too old. */
  expire(site: string): void {
    const log = this.#logOf(site)
    log.first = log.messages.length
  }

  busOf(host: SimulatedHost): Bus {
    return {
      open: async (context) => {
        // Each reader runs until the context's signal aborts it, so its rejection is ignored.
        for (const { name } of context.peers) this.#read(host, context, name).catch(() => {})
        return {
          messageBytesMax: this.#messageBytesMax,
          inFlightMax: 1,
          isBroadcast: true,
          send: (message) => this.#append(host, context.site, message.slice()),
          close: async () => {},
        }
      },
    }
  }

  async #append(host: SimulatedHost, site: string, message: Uint8Array): Promise<void> {
    const world = this.#world
    if (message.length > this.#messageBytesMax)
      world.log.violation(`a message has ${message.length} bytes, and the bus takes ${this.#messageBytesMax}`)
    await sleep(host, world.between(1, 10))
    if (this.#network.isCut(host.name, `${site}-log`))
      throw new CacheError('UNAVAILABLE', 'the broker is away')
    this.#logOf(site).messages.push(message)
    await sleep(host, world.between(1, 10))
    if (this.isMoody && world.chance(0.02)) throw new CacheError('TIMEOUT', 'the broker has not answered')
  }

  async #read(host: SimulatedHost, { site, signal, receive }: BusContext, peer: string): Promise<void> {
    const world = this.#world
    const log = this.#logOf(peer)
    for (let next = log.committed.get(site) ?? 0; ;) {
      await sleep(host, world.between(10, 90), signal)
      if (this.#network.isCut(`${peer}-log`, host.name)) continue
      if (this.isMoody && next > log.first && world.chance(0.02)) {
        next = Math.max(log.first, next - world.between(1, 20))
        world.count('repeated messages', `${site} reads ${peer} again from ${next}`)
      }
      if (next < log.first) {
        world.count('retention overruns', `${site} misses ${log.first - next} messages of ${peer}`)
        next = log.first
      }
      const batch = log.messages.slice(next, next + 16)
      await Promise.all(batch.map((message) => receive(message.slice())))
      next += batch.length
      log.committed.set(site, next)
    }
  }

  #logOf(site: string): Log {
    const log = this.#logs.get(site) ?? { messages: [], first: 0, committed: new Map() }
    this.#logs.set(site, log)
    return log
  }
}
