/**
 * Runs the shop on BentoCache with two Redis masters and no injected failures. The first master caches and evicts
 * pages, and the second keeps sessions, rate limits and locks. With three copies, each master has two replicas and
 * every write waits for one replica, as a write to ringcache does.
 */

import { startReplicatedRedis } from '../peers/servers/replicated-redis.ts'
import { Customers } from './customers.ts'
import { type Figures, formatDuration, Meter } from './meter.ts'
import type { PeerCopies } from './options.ts'
import type { Plan } from './plan.ts'
import { Shops, type Subject } from './shops.ts'
import type { Fault } from './witness.ts'

export interface PeerResult {
  readonly copies: PeerCopies
  readonly compared: Figures
  readonly faults: Readonly<Record<Fault, number>>
}

/** Starts the Redis servers, and the shop processes that use them. Disposing of the result stops the Redis servers. */
export async function startPeer(
  plan: Plan,
  copies: PeerCopies,
  shops: Shops,
): Promise<AsyncDisposable & { readonly pids: readonly number[] }> {
  const { catalogue, redisPorts } = plan
  const eviction = ['--maxmemory', String(plan.memoryBytes), '--maxmemory-policy', 'allkeys-lru']
  const [pagesPort, statePort] = [redisPorts[0], redisPorts[redisPorts.length / 2]] as [number, number]
  const servers = [await startReplicatedRedis(pagesPort, { copies, args: eviction })]
  const stop = async (): Promise<void> => {
    for (const server of servers) await server.stop()
  }
  try {
    servers.push(await startReplicatedRedis(statePort, { copies }))
    await shops.start(nameOf(copies), [pagesPort, statePort], catalogue.products, plan.folder)
  } catch (error) {
    await stop()
    throw error
  }
  return { pids: servers.flatMap(({ pids }) => pids), [Symbol.asyncDispose]: stop }
}

function nameOf(copies: PeerCopies): Subject {
  return copies === 1 ? 'bentocache' : 'bentocache-replicated'
}

export async function runPeer(plan: Plan, copies: PeerCopies): Promise<PeerResult> {
  const { catalogue, comparedMs } = plan
  await using shops = new Shops(plan.shopPorts)
  await using peer = await startPeer(plan, copies, shops)
  const customers = new Customers(shops.ports, catalogue, plan.customers)
  const progress = (): string => `${formatDuration(comparedMs - meter.elapsedMs)} left`
  using meter: Meter = new Meter({
    name: nameOf(copies),
    shops,
    customers,
    serverPids: () => peer.pids,
    progress,
  })
  await customers.arrive()
  await meter.start()
  await customers.shopUntil(() => meter.elapsedMs > comparedMs)
  const compared = await meter.read()
  await customers.leave()
  // Stop the shops before the Redis servers. Otherwise the shops would report lost connections.
  await shops[Symbol.asyncDispose]()
  return { copies, compared, faults: customers.witness.faults }
}
