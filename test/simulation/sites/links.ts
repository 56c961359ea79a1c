/**
 * Simulates delays and cuts on the network links between sites. Only the synchronizers, which forward changes between
 * sites, use these links.
 */

import { sleep } from '../../../src/kernel/timing/sleep.ts'
import type { Site } from './site.ts'
import type { World } from './world.ts'

type Route = readonly [from: string, to: string]

const SYNCHRONIZERS = ['sync-1', 'sync-2']
const SERVERS = ['node-1', 'node-2', 'node-3', 'node-4', 'log']

export class Links {
  readonly #world: World
  readonly #sites: readonly Site[]
  /** The sites on both sides of the current network cut. */
  #cutOff: readonly Site[] = []

  constructor(world: World, sites: readonly Site[]) {
    this.#world = world
    this.#sites = sites
    for (const from of sites)
      for (const to of sites.filter((site) => site !== from)) {
        const delayMs = world.pick([2, 30, 120])
        for (const route of routes(from, to)) from.cluster.network.delay(...route, delayMs)
      }
  }

  isCutOff(site: Site): boolean {
    return this.#cutOff.includes(site)
  }

  /** Cuts a site off from one or all other sites, in one or both directions. Resolves once the cut has healed. */
  async cut(site: Site): Promise<void> {
    if (this.#cutOff.length > 0) return
    const world = this.#world
    const { network, time } = site.cluster
    const others = this.#sites.filter((other) => other !== site)
    const isPartial = others.length > 1 && world.chance(0.5)
    const isOneWay = world.chance(0.3)
    const peers = isPartial ? [world.pick(others)] : others
    const cut = peers.flatMap((peer) => [...routes(site, peer), ...(isOneWay ? [] : routes(peer, site))])
    if (!isPartial && world.chance(0.5))
      for (const name of SYNCHRONIZERS) cut.push([`${site.name}-${name}`, `${site.name}-log`])
    const details = `${site.name} from ${peers.map(({ name }) => name).join(' and ')}`
    world.count(isOneWay ? 'one-way cuts' : isPartial ? 'partial cuts' : 'cuts', details)
    this.#cutOff = [site, ...peers]
    for (const route of cut) network.cut(...route)
    await sleep(time, world.between(500, 3500))
    // In half of the cases, also reset the connections, which drops the messages that were in flight.
    if (world.chance(0.5)) for (const route of cut) network.reset(...route)
    for (const route of cut) network.heal(...route)
    this.#cutOff = []
    world.log.say(`healed: ${details}`)
  }
}

function routes(from: Site, to: Site): Route[] {
  return SYNCHRONIZERS.flatMap((client) =>
    SERVERS.flatMap((server): Route[] => [
      [`${from.name}-${client}`, `${to.name}-${server}`],
      [`${from.name}-${server}`, `${to.name}-${client}`],
    ]),
  )
}
