/**
 * Runs two clusters of real processes, `eu` and `us`, which synchronize one region over a slow network link.
 *
 * Nodes advertise their own addresses, so clients would bypass a proxy that is simply placed in front of one node.
 * Instead each node has a proxy. When a process in one site connects to the other site, network/redirect.mjs redirects
 * the connection through the right proxy. A Kafka broker counts as part of `eu`. The clients in this process reach both
 * sites directly.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { connectAdmin } from '../../../src/admin/connect.ts'
import { addSite } from '../../../src/admin/sites/add-site.ts'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import type { KafkaOptions } from '../../../src/integrations/kafka.ts'
import type { SiteMode } from '../../../src/topology/sites.ts'
import { nowMs } from '../monotonic.ts'
import type { Launch } from '../network/network.ts'
import { PairProxy } from '../network/pair-proxy.ts'
import { startNodeProcesses } from '../node-processes.ts'
import { RemoteProcess } from '../remote-process.ts'
import type { SynchronizerMethods } from './synchronizer-process.ts'

export type SiteName = 'eu' | 'us'
export const SITE_NAMES: readonly SiteName[] = ['eu', 'us']

export interface SiteSetup {
  /** Options of cluster.yaml besides `name` and `nodes`. The options must define the linked region. */
  readonly config: object
  /** The options, besides the addresses, with which clients in this process connect to the site. */
  readonly client?: ConnectOptions
  /** The options, besides the addresses, with which the synchronizers of both sites connect to this site. */
  readonly synchronizer?: ConnectOptions
}

export interface TwoSitesOptions {
  /** The first of the 20 ports that the nodes and proxies use. */
  readonly firstPort: number
  /** The number of nodes in each site, at most 4. */
  readonly nodes: number
  readonly region: string
  readonly mode?: SiteMode
  readonly setup: (site: SiteName) => SiteSetup
  /** The one-way delay of the link between the sites. */
  readonly delayMs: number
  readonly kafka?: KafkaOptions
  readonly queueBytes?: number
}

export interface Site {
  readonly addresses: readonly string[]
  /** A client for the region that is linked between the sites. */
  readonly cache: Cache
}

type SynchronizerProcess = RemoteProcess<SynchronizerMethods>

const REDIRECT = fileURLToPath(new URL('../network/redirect.mjs', import.meta.url))
const SYNCHRONIZER = fileURLToPath(new URL('./synchronizer-process.ts', import.meta.url))
/** These time limits are generous, because they only need to catch a run that hangs. */
const TIMEOUTS = { timeout: 30_000, connectTimeout: 60_000 } as const
const WAIT_MS_MAX = 120_000
const DIRECTIONS = ['forth', 'back'] as const

export function otherSite(site: SiteName): SiteName {
  return site === 'eu' ? 'us' : 'eu'
}

export class TwoSites implements AsyncDisposable {
  readonly eu: Site
  readonly us: Site
  readonly #options: TwoSitesOptions
  readonly #resources: AsyncDisposable[]
  readonly #proxies: PairProxy[] = []
  /** The routing table for each site's processes, which maps an address in the other site to the port of its proxy. */
  readonly #routes: Record<SiteName, Record<string, number>> = { eu: {}, us: {} }
  readonly #synchronizers = new Map<SiteName, SynchronizerProcess>()

  private constructor(options: TwoSitesOptions, eu: Site, us: Site, resources: AsyncDisposable[]) {
    this.eu = eu
    this.us = us
    this.#options = options
    this.#resources = resources
    const remote = { eu: us.addresses, us: options.kafka?.brokers ?? eu.addresses }
    for (const site of SITE_NAMES) {
      for (const address of remote[site]) {
        const proxy = new PairProxy(
          options.firstPort + 10 + this.#proxies.length,
          Number(address.split(':')[1]),
        )
        proxy.nodeIsUp(true)
        this.#proxies.push(proxy)
        this.#routes[site][address] = proxy.port
      }
    }
    this.delay(options.delayMs)
  }

  /** Starts the clusters and links them. No synchronizer runs yet. */
  static async start(options: TwoSitesOptions): Promise<TwoSites> {
    const { firstPort, nodes, region, mode } = options
    const resources: AsyncDisposable[] = []
    const keep = <R extends AsyncDisposable>(resource: R): R => {
      resources.unshift(resource)
      return resource
    }
    const start = async (name: SiteName, port: number) => {
      const { config, client = {} } = options.setup(name)
      const { addresses } = keep(await startNodeProcesses(port, nodes, { ...config, name }, { client }))
      const cache = keep(await connect({ ...TIMEOUTS, ...client, nodes: addresses, region }))
      const { tls, auth } = client
      const admin = keep(
        await connectAdmin({ ...TIMEOUTS, nodes: addresses, ...(tls && { tls }), ...(auth && { auth }) }),
      )
      return { name, addresses, address: addresses.join(), cache, admin }
    }
    const starting = [start('eu', firstPort), start('us', firstPort + 5)] as const
    try {
      const [eu, us] = await Promise.all(starting)
      const withoutAddresses = <S extends Site>({ addresses: _, ...site }: S): Omit<S, 'addresses'> => site
      await addSite(withoutAddresses(us), [withoutAddresses(eu)], { regions: [region], mode })
      return new TwoSites(options, eu, us, resources)
    } catch (error) {
      await Promise.allSettled(starting)
      for (const resource of resources) await resource[Symbol.asyncDispose]()
      throw error
    }
  }

  /** The total number of bytes that have crossed the link between the sites, in both directions. */
  get linkBytes(): number {
    return this.#proxies.reduce((sum, proxy) => sum + proxy.bytes('forth') + proxy.bytes('back'), 0)
  }

  delay(delayMs: number): void {
    for (const proxy of this.#proxies) for (const direction of DIRECTIONS) proxy.setDelay(direction, delayMs)
  }

  setCut(isCut: boolean): void {
    for (const proxy of this.#proxies) for (const direction of DIRECTIONS) proxy.setCut(direction, isCut)
  }

  /**
   * Returns the command line and environment that run a Node.js process in `site`, so that it reaches the other site
   * through the proxies.
   */
  launch(site: SiteName, command: string, args: readonly string[]): Launch {
    const env = { RINGCACHE_PROXY_ROUTES: JSON.stringify(this.#routes[site]) }
    return { command, args: ['--import', REDIRECT, ...args], env }
  }

  /** Starts a synchronizer in each site, and waits until both synchronizers deliver changes. */
  async synchronize(): Promise<void> {
    await Promise.all(SITE_NAMES.map((site) => this.startSynchronizer(site)))
    await this.caughtUp()
  }

  async startSynchronizer(site: SiteName): Promise<void> {
    const { region, setup, kafka, queueBytes } = this.#options
    const optionsFor = (name: SiteName): ConnectOptions => ({
      ...setup(name).synchronizer,
      nodes: this[name].addresses,
    })
    const other = otherSite(site)
    const child: SynchronizerProcess = new RemoteProcess(
      { launch: (_, command, args) => this.launch(site, command, args) },
      `the synchronizer of ${site}`,
      SYNCHRONIZER,
    )
    this.#synchronizers.set(site, child)
    await child.call('start', {
      home: { ...TIMEOUTS, ...optionsFor(site), region },
      bus: kafka === undefined ? { direct: { [other]: optionsFor(other) } } : { kafka },
      queueBytes,
    })
  }

  /** Kills the synchronizer of a site with SIGKILL. */
  async killSynchronizer(site: SiteName): Promise<void> {
    await this.#synchronizers.get(site)?.[Symbol.asyncDispose]()
    this.#synchronizers.delete(site)
  }

  synchronizer(site: SiteName): SynchronizerProcess {
    const child = this.#synchronizers.get(site)
    if (child === undefined) throw new Error(`no synchronizer runs in ${site}`)
    return child
  }

  /** Waits until each site reports that it has received everything that the other site has written so far. */
  async caughtUp(): Promise<void> {
    const sinceMs = nowMs()
    for (const site of SITE_NAMES) {
      for (; ; await sleep(100)) {
        const askedMs = nowMs()
        const status = await this.synchronizer(site).call('status', undefined)
        const [link] = status.incoming
        if (link?.silentMs !== undefined && askedMs - link.lagMs > sinceMs) break
        if (askedMs > sinceMs + WAIT_MS_MAX)
          throw new Error(`${site} does not catch up: ${JSON.stringify(status)}`)
      }
    }
  }

  /** Returns the counters of incoming changes, summed over both sites. */
  async counts(): Promise<{ imported: number; gaps: number; conflicts: number; dropped: number }> {
    const counts = { imported: 0, gaps: 0, conflicts: 0, dropped: 0 }
    for (const site of SITE_NAMES) {
      for (const link of (await this.synchronizer(site).call('status', undefined)).incoming)
        for (const name of ['imported', 'gaps', 'conflicts', 'dropped'] as const) counts[name] += link[name]
    }
    return counts
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const site of SITE_NAMES) await this.killSynchronizer(site)
    for (const proxy of this.#proxies) proxy.close()
    for (const resource of this.#resources) await resource[Symbol.asyncDispose]()
  }
}
