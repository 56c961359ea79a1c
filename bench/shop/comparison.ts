/**
 * Compares the shop on several caches, without injected failures. Each cache is filled once. The caches then run in
 * alternating time slices, so that changes in the machine's speed affect them equally.
 */

import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { THIS_BUILD } from '../peers/build.ts'
import { requireFreePorts } from '../peers/servers/process.ts'
import { ShopCluster } from './cluster.ts'
import { Customers } from './customers.ts'
import { type Figures, Meter, type Metered } from './meter.ts'
import type { PeerCopies, ShopBenchOptions } from './options.ts'
import { startPeer } from './peer-run.ts'
import { type Plan, PORT_COUNT, planOf } from './plan.ts'
import { PEERS } from './report.ts'
import { Shops } from './shops.ts'
import type { Fault } from './witness.ts'

export interface Compared {
  readonly title: string
  readonly turns: readonly Figures[]
  readonly summary: Figures
  readonly faults: Readonly<Record<Fault, number>>
}

/**
 * How long one cache runs before the next cache takes its turn. With longer time slices, the machine's speed could
 * differ from cache to cache, and V8 would discard the optimized code of the idle processes.
 */
const TURN_MS = 1000
/** The share of `--minutes` for which each cache is measured. */
const MEASURED_SHARE = 0.75
/**
 * The number of initial rounds that are not measured. They let V8 optimize the code for sessions, locks and
 * invalidations, because filling the cache has not exercised that code.
 */
const WARM_UP_ROUNDS = 20

export async function compare(options: ShopBenchOptions, folder: string): Promise<Compared[]> {
  const caches: (readonly [title: string, cache: PeerCopies | string, partitions?: number])[] = [
    ...options.peerCopies.map((copies) => [PEERS[copies].title, copies] as const),
    ...(options.build === undefined ? [] : [['--build', options.build] as const]),
    ...(options.partitions === undefined ? [] : [['--partitions', THIS_BUILD, options.partitions] as const]),
    ['ringcache', THIS_BUILD],
  ]
  const started: AsyncDisposable[] = []
  const subjects: { readonly metered: Metered; readonly turns: Figures[] }[] = []
  try {
    for (const [at, [name, cache, partitions]] of caches.entries()) {
      const firstPort = options.firstPort + at * PORT_COUNT
      const plan = planOf({ ...options, firstPort }, join(folder, String(at)))
      mkdirSync(plan.folder)
      await requireFreePorts([...plan.nodePorts, ...plan.shopPorts, ...plan.redisPorts])
      const shops = new Shops(plan.shopPorts, typeof cache === 'string' ? cache : THIS_BUILD)
      const pids = await start(plan, cache, partitions, shops, started).finally(() => started.push(shops))
      const customers = new Customers(shops.ports, plan.catalogue, plan.customers)
      const metered = { name, shops, customers, serverPids: () => pids, progress: () => 'its turn' }
      using _progress = new Meter(metered)
      await customers.arrive()
      subjects.push({ metered, turns: [] })
    }
    const rounds = WARM_UP_ROUNDS + Math.ceil((MEASURED_SHARE * options.durationMs) / TURN_MS)
    for (let round = 0; round < rounds; round++) {
      if (round % 5 === 0) console.error(`round ${round + 1} of ${rounds}`)
      // The order is the same in each round, so that all caches are idle equally long between their turns.
      for (const { metered, turns } of subjects) {
        using meter = new Meter(metered)
        await meter.start()
        await metered.customers.shopUntil(() => meter.elapsedMs > TURN_MS)
        if (round >= WARM_UP_ROUNDS) turns.push(await meter.read())
      }
    }
    for (const { metered } of subjects) await metered.customers.leave()
  } finally {
    for (const one of started.toReversed()) await one[Symbol.asyncDispose]()
  }
  return subjects.map(({ metered: { name, customers }, turns }) => ({
    title: name,
    turns,
    summary: summaryOf(turns),
    faults: customers.witness.faults,
  }))
}

/**
 * Starts one cache and the shop processes that use it.
 * @returns the process ids of the cache's servers
 */
async function start(
  plan: Plan,
  cache: PeerCopies | string,
  partitions: number | undefined,
  shops: Shops,
  started: AsyncDisposable[],
): Promise<readonly number[]> {
  if (typeof cache === 'number') {
    const peer = await startPeer(plan, cache, shops)
    started.push(peer)
    return peer.pids
  }
  const cluster = new ShopCluster(plan.nodePorts, plan.memoryBytes, plan.folder, cache, partitions)
  started.push(cluster)
  await cluster.start()
  await shops.start('ringcache', plan.nodePorts.slice(0, 3), plan.catalogue.products, plan.folder)
  return cluster.nodes.filter(({ isRunning }) => isRunning).map(({ pid }) => pid)
}

/**
 * Combines the figures of all time slices. `longestMs` is the maximum, and every other figure is a mean weighted by
 * requests. Means are used because medians would hide a pause that affects only a few slices.
 */
function summaryOf(turns: readonly Figures[]): Figures {
  const sum = (of: (turn: Figures) => number): number => turns.reduce((total, turn) => total + of(turn), 0)
  const requestsOf = (turn: Figures): number => turn.requestsPerSecond * turn.seconds
  const means = { ...(turns[0] as Figures) }
  for (const name of Object.keys(means) as (keyof Figures)[])
    means[name] = sum((turn) => turn[name] * requestsOf(turn)) / sum(requestsOf)
  const seconds = sum((turn) => turn.seconds)
  const longestMs = Math.max(...turns.map((turn) => turn.longestMs))
  return { ...means, seconds, requestsPerSecond: sum(requestsOf) / seconds, longestMs }
}
