/**
 * Test clusters that replicate to each other as sites. Each site has a client, and a synchronizer that sends the site's
 * changes directly to the other clusters.
 */

import { onTestFinished } from 'vitest'
import type { AddSiteOptions } from '../../../src/admin/sites/add-site.ts'
import type { Cache } from '../../../src/client/cache.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { type Bus, direct, type Synchronizer, synchronizer } from '../../../src/sites/index.ts'
import {
  createTestCluster,
  type TestCluster,
  type TestClusterOptions,
} from '../../../src/testing/test-cluster.ts'
import type { SiteLinkStatus } from '../../../src/wire/services/site-status.ts'
import { link } from './sites.ts'

export interface LinkedOptions {
  readonly cluster?: TestClusterOptions
  readonly sites?: AddSiteOptions
  readonly client?: ConnectOptions
  readonly queueBytes?: number
}

export class LinkedSite {
  readonly name: string
  readonly cluster: TestCluster
  readonly cache: Cache
  readonly errors: unknown[] = []
  /** The names of the sites that this site currently cannot reach. Messages to these sites wait. */
  readonly cut: Set<string> = new Set()
  /**
   * The names of the sites that silently lose every message from this site. The next field, `sent`, holds one function
   * per delivered message, which delivers that message again.
   */
  readonly losing: Set<string> = new Set()
  readonly sent: (() => Promise<void>)[] = []
  readonly #peers: Record<string, Cache> = {}
  readonly #queueBytes: number | undefined
  #sync: Synchronizer | undefined

  constructor(name: string, cluster: TestCluster, cache: Cache, queueBytes: number | undefined) {
    this.name = name
    this.cluster = cluster
    this.cache = cache
    this.#queueBytes = queueBytes
  }

  get sync(): Synchronizer {
    if (this.#sync === undefined) throw new Error('no synchronizer was started')
    return this.#sync
  }

  async reach(other: LinkedSite): Promise<void> {
    this.#peers[other.name] = await this.cluster.connect({
      nodes: other.cluster.nodes.map(({ address }) => address),
    })
  }

  async start(): Promise<Synchronizer> {
    const queueBytes = this.#queueBytes
    const options = { bus: this.#bus(), onError: (error: unknown) => this.errors.push(error) }
    this.#sync = await this.cluster.run(
      synchronizer(this.cache, { ...options, ...(queueBytes && { queueBytes }) }),
    )
    return this.#sync
  }

  async from(other: LinkedSite): Promise<SiteLinkStatus | undefined> {
    return (await this.cluster.run(this.sync.status())).incoming.find(({ site }) => site === other.name)
  }

  #bus(): Bus {
    const open: Bus['open'] = async (context) => {
      const inner = await direct(this.#peers).open(context)
      const send = async (message: Uint8Array, site = ''): Promise<void> => {
        while (this.cut.has(site)) await sleep(this.cluster.time, 50, context.signal)
        if (this.losing.has(site)) return
        this.sent.push(() => inner.send(message, site))
        await inner.send(message, site)
      }
      return {
        messageBytesMax: 200_000,
        inFlightMax: 1,
        isBroadcast: false,
        send,
        close: () => inner.close(),
      }
    }
    return { ...direct(this.#peers), open }
  }
}

export interface Linked {
  run<T>(promise: Promise<T>): Promise<T>
  /** Advances time until all deliverable messages, including heartbeats, have arrived. */
  settle(): Promise<void>
  /** Cuts or heals all links. */
  cut(isCut: boolean): void
}

export async function linkedSites<Name extends string>(
  names: readonly Name[],
  options: LinkedOptions = {},
): Promise<Linked & Record<Name, LinkedSite>> {
  const sites: LinkedSite[] = []
  for (const site of names) {
    const beside = sites[0]?.cluster
    const cluster = await createTestCluster({ nodes: 1, ...options.cluster, site, ...(beside && { beside }) })
    onTestFinished(() => cluster.close())
    sites.push(new LinkedSite(site, cluster, await cluster.connect(options.client), options.queueBytes))
  }
  await link(Object.fromEntries(sites.map(({ name, cluster }) => [name, cluster])), options.sites)
  for (const site of sites) {
    for (const other of sites) if (other !== site) await site.reach(other)
    await site.start()
  }
  const { cluster } = sites[0] as LinkedSite
  const linked: Linked = {
    run: (promise) => cluster.run(promise),
    settle: () => cluster.time.advance(1600),
    cut(isCut) {
      for (const site of sites) for (const name of names) site.cut[isCut ? 'add' : 'delete'](name)
    },
  }
  await linked.settle()
  // The cast is needed because `Object.fromEntries` loses the types of the keys.
  return {
    ...linked,
    ...(Object.fromEntries(sites.map((site) => [site.name, site])) as Record<Name, LinkedSite>),
  }
}
