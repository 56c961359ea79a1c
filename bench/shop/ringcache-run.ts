/**
 * Runs the shop on ringcache under constant load: first without failures, and then while a node is killed, that node
 * restarts, and a new node joins.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../src/client/connect.ts'
import { rssBytesOf } from '../peers/process-usage.ts'
import { ShopCluster } from './cluster.ts'
import { Customers } from './customers.ts'
import { idealHitRatio } from './ideal-lru.ts'
import { type Figures, formatDuration, Meter } from './meter.ts'
import type { Plan } from './plan.ts'
import { Shops } from './shops.ts'
import type { Fault } from './witness.ts'

export interface Sample {
  readonly ms: number
  /** The resident memory of each node, or 0 for a node that is not running. */
  readonly residentBytes: readonly number[]
  /**
   * The number and total size of the entries in the region `pages`, without replicas. Both values are 0 if a node did
   * not answer.
   */
  readonly pages: number
  readonly pageBytes: number
}

export interface RingcacheResult {
  readonly compared: Figures
  readonly whole: Figures
  readonly faults: Readonly<Record<Fault, number>>
  readonly examples: readonly string[]
  readonly events: readonly string[]
  readonly samples: readonly Sample[]
  /**
   * The cluster's capacity with three nodes and with four nodes. In each phase, the sample with the most cached pages
   * is taken as the capacity.
   */
  readonly capacity: { readonly three: Sample; readonly four: Sample }
  /**
   * The hit ratio of an ideal LRU cache with the measured `capacity`. `limitHitRatio` assumes instead that all of
   * `memory.limit` holds pages.
   */
  readonly idealHitRatio: number
  readonly limitHitRatio: number
}

const SAMPLE_MS = 1000

export async function runRingcache(plan: Plan): Promise<RingcacheResult> {
  const { catalogue } = plan
  await using cluster = new ShopCluster(plan.nodePorts, plan.memoryBytes, plan.folder)
  await cluster.start()
  await using shops = new Shops(plan.shopPorts)
  await shops.start('ringcache', plan.nodePorts.slice(0, 3), catalogue.products, plan.folder)
  await using pages = await connect({ nodes: cluster.addresses, region: 'pages' })

  const samples: Sample[] = []
  const events: string[] = []
  const customers = new Customers(shops.ports, catalogue, plan.customers)
  const progress = (): string => {
    const resident = samples.at(-1)?.residentBytes.map((bytes) => Math.round(bytes / 2 ** 20))
    return `${samples.at(-1)?.pages} pages, nodes ${resident?.join('/')} MiB, ${formatDuration(plan.endMs - meter.elapsedMs)} left`
  }
  const serverPids = (): number[] => cluster.nodes.filter(({ isRunning }) => isRunning).map(({ pid }) => pid)
  using meter: Meter = new Meter({ name: 'ringcache', shops, customers, serverPids, progress })
  await customers.arrive()
  await meter.start()
  const from = customers.history.length

  let isOver = false
  const watch = async (): Promise<void> => {
    while (!isOver) {
      const residentBytes = cluster.nodes.map((node) => (node.isRunning ? rssBytesOf(node.pid) : 0))
      const ms = meter.elapsedMs
      const stats = await pages.stats().catch(() => undefined)
      const { entries, bytes } = stats?.missing.length === 0 ? stats : { entries: 0, bytes: 0 }
      samples.push({ ms, residentBytes, pages: entries, pageBytes: bytes })
      await sleep(SAMPLE_MS)
    }
  }
  const until = (ms: number): Promise<void> => sleep(Math.max(0, ms - meter.elapsedMs))
  const event = async (name: string, step: () => Promise<void>): Promise<void> => {
    const startMs = meter.elapsedMs
    await step()
    events.push(`${name} from ${formatDuration(startMs)} to ${formatDuration(meter.elapsedMs)}`)
    console.error(`ringcache: ${events.at(-1)}`)
  }

  const load = Promise.all([customers.shopUntil(() => isOver), watch()])
  let compared: Figures
  let joined: { readonly history: number; readonly samples: number }
  try {
    await until(plan.comparedMs)
    compared = await meter.read()
    await until(plan.killMs)
    await event('node2 dead', () => cluster.kill().then(() => until(plan.restartMs)))
    await event('its restart', () => cluster.restart())
    await until(plan.joinMs)
    joined = { history: customers.history.length, samples: samples.length }
    await event('join of node4', () => cluster.join())
    await until(plan.endMs)
  } finally {
    isOver = true
    await load
  }
  const whole = await meter.read()
  await customers.leave()

  const { history, witness } = customers
  for (const surprise of cluster.nodes.flatMap(({ surprises }) => surprises)) witness.note('error', surprise)
  const three = fullest(samples.slice(0, joined.samples))
  const four = fullest(samples)
  const ideal = (before: number, after: number): number =>
    idealHitRatio(history, from, [
      { end: joined.history, pages: Math.round(before) },
      { end: history.length, pages: Math.round(after) },
    ])
  const pagesInLimit = plan.memoryBytes / (three.pageBytes / three.pages)
  return {
    compared,
    whole,
    faults: witness.faults,
    examples: witness.examples,
    events,
    samples,
    capacity: { three, four },
    idealHitRatio: ideal(three.pages, four.pages),
    limitHitRatio: ideal(pagesInLimit, (4 / 3) * pagesInLimit),
  }
}

function fullest(samples: readonly Sample[]): Sample {
  return samples.reduce((most, sample) => (sample.pages > most.pages ? sample : most))
}
