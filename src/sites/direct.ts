/**
 * A bus that needs no message broker. The sending site connects to each other cluster as a client, and imports the
 * changes into that cluster.
 */

import type { Cache } from '../client/cache.ts'
import { connect } from '../client/connect.ts'
import type { ConnectOptions } from '../client/options/client-options.ts'
import { CacheError, invalidArgument } from '../kernel/errors.ts'
import { checkAwaited } from '../kernel/option-checks.ts'
import type { Bus, BusConnection, BusContext, SiteClients } from './bus.ts'

/**
 * How to reach another site: addresses as `host:port,host:port` with an optional `ringcache://` prefix, options for
 * `connect`, or an existing client, which the bus never closes.
 */
export type DirectSite = string | ConnectOptions | Cache

/**
 * The maximum number of unacknowledged messages per site. It allows a message every few milliseconds even on
 * intercontinental links.
 */
const IN_FLIGHT_MAX = 128

/**
 * Creates a bus that connects directly to the clusters of the other sites.
 * @param sites how to reach each site, by name. An omitted site is reached at the address that `ringcache site add` has
 * recorded.
 * @param shared options of `connect` for all sites, such as `tls` and `auth`
 */
export function direct(sites: Readonly<Record<string, DirectSite>> = {}, shared: ConnectOptions = {}): Bus {
  checkAwaited({ sites, shared, ...sites })
  const given = new Map<string, DirectSite>(sites instanceof Map ? sites : Object.entries(sites ?? {}))
  for (const [name, site] of given) {
    if (typeof site === 'string' ? nodesOf(site).length === 0 : typeof site !== 'object' || site === null)
      throw invalidArgument(
        `give the site ${name} an address such as 'ringcache://${name}:7401', options of connect, or a client`,
      )
  }
  const clients = (region: string, site: string): SiteClients =>
    new DirectClients(given, { name: `sites/${site}`, ...shared }, region)
  return {
    clients,
    open: async (context) => new DirectConnection(context, clients(context.region, context.site)),
  }
}

class DirectConnection implements BusConnection {
  readonly messageBytesMax = Number.POSITIVE_INFINITY
  readonly inFlightMax = IN_FLIGHT_MAX
  readonly isBroadcast = false
  readonly #context: BusContext
  readonly #clients: SiteClients
  readonly #receivers = new Map<string, Promise<(message: Uint8Array) => Promise<void>>>()

  constructor(context: BusContext, clients: SiteClients) {
    this.#context = context
    this.#clients = clients
  }

  async send(message: Uint8Array, site = ''): Promise<void> {
    const { peers, receiverAt } = this.#context
    const peer = peers.find(({ name }) => name === site) ?? { name: site, address: '' }
    const receiver =
      this.#receivers.get(site) ?? this.#clients.of(peer).then((cache) => receiverAt(site, cache))
    this.#receivers.set(site, receiver)
    await (await receiver)(message)
  }

  close(): Promise<void> {
    return this.#clients.close()
  }
}

class DirectClients implements SiteClients {
  readonly #given: ReadonlyMap<string, DirectSite>
  readonly #shared: ConnectOptions
  readonly #region: string
  /**
   * The opened clients, by site name and address. A failed `connect` is cached too. It connects lazily, so it fails
   * only for invalid options, and a retry would fail again.
   */
  readonly #opened = new Map<string, Promise<Cache>>()

  constructor(given: ReadonlyMap<string, DirectSite>, shared: ConnectOptions, region: string) {
    this.#given = given
    this.#shared = shared
    this.#region = region
  }

  async of({ name, address }: BusContext['peers'][number]): Promise<Cache> {
    const site = this.#given.get(name) ?? address
    if (site === '')
      throw new CacheError(
        'CONFIGURATION',
        `the address of the site ${name} is unknown: give it with direct({ ${name}: 'host:port' })`,
      )
    if (typeof site === 'object' && 'regionName' in site) return site
    const own: ConnectOptions = typeof site === 'string' ? { nodes: nodesOf(site) } : site
    if ((own.region ?? this.#shared.region ?? this.#region) !== this.#region)
      throw invalidArgument('a region has the same name in all sites: leave out the option region of direct')
    const key = `${name} ${address}`
    const cache =
      this.#opened.get(key) ?? connect({ ...this.#shared, ...own, region: this.#region, lazy: true })
    this.#opened.set(key, cache)
    return cache
  }

  async close(): Promise<void> {
    const opened = await Promise.allSettled(this.#opened.values())
    await Promise.all(opened.map((one) => one.status === 'fulfilled' && one.value.close()))
  }
}

function nodesOf(address: string): string[] {
  return address
    .replace(/^ringcache:\/\//, '')
    .split(/[,/\s]+/)
    .filter((node) => node !== '')
}
