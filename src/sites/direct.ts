/** The direct bus: the sender is a client of the other clusters, and imports its changes there. */

import type { Cache } from '../client/cache.ts'
import { connect } from '../client/connect.ts'
import type { ConnectOptions } from '../client/options/client-options.ts'
import { CacheError, invalidArgument } from '../kernel/errors.ts'
import type { Bus, BusConnection, BusContext } from './bus.ts'

/** `host:port,host:port`, with or without `ringcache://` before it; the options of `connect`; or a client, which stays open. */
export type DirectSite = string | ConnectOptions | Cache

/** Enough for a message every few milliseconds across the globe. */
const IN_FLIGHT_MAX = 128

/**
 * @param sites by name. One that is left out is reached at the address that `ringcache site add` has recorded
 * @param shared options of `connect` for all sites, such as `tls` and `auth`
 */
export function direct(sites: Readonly<Record<string, DirectSite>> = {}, shared: ConnectOptions = {}): Bus {
  const given = new Map(Object.entries(sites))
  for (const [name, site] of given) {
    if (typeof site === 'string' ? nodesOf(site).length === 0 : typeof site !== 'object' || site === null)
      throw invalidArgument(
        `give the site ${name} an address such as 'ringcache://${name}:7401', options of connect, or a client`,
      )
  }
  return { open: async (context) => new DirectConnection(context, given, shared) }
}

class DirectConnection implements BusConnection {
  readonly messageBytesMax = Number.POSITIVE_INFINITY
  readonly inFlightMax = IN_FLIGHT_MAX
  readonly isBroadcast = false
  readonly #context: BusContext
  readonly #given: ReadonlyMap<string, DirectSite>
  readonly #shared: ConnectOptions
  readonly #receivers = new Map<string | undefined, Promise<(message: Uint8Array) => Promise<void>>>()
  readonly #opened: Cache[] = []

  constructor(context: BusContext, given: ReadonlyMap<string, DirectSite>, shared: ConnectOptions) {
    this.#context = context
    this.#given = given
    this.#shared = shared
  }

  async send(message: Uint8Array, site = ''): Promise<void> {
    const receiver = this.#receivers.get(site) ?? this.#connect(site)
    this.#receivers.set(site, receiver)
    await (await receiver)(message)
  }

  async close(): Promise<void> {
    await Promise.allSettled(this.#receivers.values())
    await Promise.all(this.#opened.map((cache) => cache.close()))
  }

  /** A failure is final: the options are wrong. */
  async #connect(name: string): Promise<(message: Uint8Array) => Promise<void>> {
    const { region, peers, receiverAt } = this.#context
    const site = this.#given.get(name) ?? peers.find((peer) => peer.name === name)?.address ?? ''
    if (site === '')
      throw new CacheError(
        'CONFIGURATION',
        `the address of the site ${name} is unknown: give it with direct({ ${name}: 'host:port' })`,
      )
    if (typeof site === 'object' && 'regionName' in site) return receiverAt(name, site)
    const own = typeof site === 'string' ? { nodes: nodesOf(site) } : site
    const cache = await connect({
      name: `sites/${this.#context.site}`,
      ...this.#shared,
      ...own,
      region,
      lazy: true,
    })
    this.#opened.push(cache)
    return receiverAt(name, cache)
  }
}

function nodesOf(address: string): string[] {
  return address
    .replace(/^ringcache:\/\//, '')
    .split(/[,/\s]+/)
    .filter((node) => node !== '')
}
