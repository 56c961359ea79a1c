/**
 * Two clusters of real processes, `eu` and `us`, with a linked region and a slow link between them.
 *
 * Nodes name their own addresses, so a proxy in front of one of them would be bypassed. Instead each node has a proxy, and
 * a process that is launched in a site has its connections to the other site redirected (network/redirect.mjs). A Kafka broker
 * belongs to `eu`. The clients of this process reach both sites directly.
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
  /** Options of cluster.yaml besides name and nodes. They must define the region. */
  readonly config: object
  /** What clients of this process need besides the addresses. */
  readonly client?: ConnectOptions
  /** The same for synchronizers, of both sites. */
  readonly synchronizer?: ConnectOptions
}

export interface TwoSitesOptions {
  /** It takes 20 ports. */
  readonly firstPort: number
  /** In each site; 4 at most. */
  readonly nodes: number
  readonly region: string
  readonly mode?: SiteMode
  readonly setup: (site: SiteName) => SiteSetup
  /** Of the link, in each direction. */
  readonly delayMs: number
  readonly kafka?: KafkaOptions
  readonly queueBytes?: number
}

export interface Site {
  readonly addresses: readonly string[]
  /** The linked region. */
  readonly cache: Cache
}

type SynchronizerProcess = RemoteProcess<SynchronizerMethods>

const REDIRECT = fileURLToPath(new URL('../network/redirect.mjs', import.meta.url))
const SYNCHRONIZER = fileURLToPath(new URL('./synchronizer-process.ts', import.meta.url))
/** These limits only end a run that hangs. */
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
  /** For the processes of each site: an address in the other site, and the port of its proxy. */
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
      const withoutAddresses = ({ addresses: _, ...site }: Site): Omit<Site, 'addresses'> => site
      await addSite(withoutAddresses(us), [withoutAddresses(eu)], { regions: [region], mode })
      return new TwoSites(options, eu, us, resources)
    } catch (error) {
      await Promise.allSettled(starting)
      for (const resource of resources) await resource[Symbol.asyncDispose]()
      throw error
    }
  }

  /** Bytes that have passed the link, in both directions. */
  get linkBytes(): number {
    return this.#proxies.reduce((sum, proxy) => sum + proxy.bytes('forth') + proxy.bytes('back'), 0)
  }

  delay(delayMs: number): void {
    for (const proxy of this.#proxies) for (const direction of DIRECTIONS) proxy.setDelay(direction, delayMs)
  }

  setCut(isCut: boolean): void {
    for (const proxy of this.#proxies) for (const direction of DIRECTIONS) proxy.setCut(direction, isCut)
  }

  /** How to run Node.js in a site. */
  launch(site: SiteName, command: string, args: readonly string[]): Launch {
    const env = { RINGCACHE_PROXY_ROUTES: JSON.stringify(this.#routes[site]) }
    return { command, args: ['--import', REDIRECT, ...args], env }
  }

  /** Starts one in each site, and waits until both deliver. */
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

  /** SIGKILL. */
  async killSynchronizer(site: SiteName): Promise<void> {
    await this.#synchronizers.get(site)?.[Symbol.asyncDispose]()
    this.#synchronizers.delete(site)
  }

  synchronizer(site: SiteName): SynchronizerProcess {
    const child = this.#synchronizers.get(site)
    if (child === undefined) throw new Error(`no synchronizer runs in ${site}`)
    return child
  }

  /** Waits until each site has, by its own account, all that the other has written so far. */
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

  /** What has arrived in both sites together. */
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
