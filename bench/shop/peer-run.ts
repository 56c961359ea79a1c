/** The shop on BentoCache. One Redis evicts pages; a second one keeps sessions, limits and locks. Neither fails. */

import { accepts, ServerProcess } from '../peers/servers/process.ts'
import { Customers } from './customers.ts'
import { clockOf, type Figures, Meter } from './meter.ts'
import type { Plan } from './plan.ts'
import { Shops } from './shops.ts'
import type { Fault } from './witness.ts'

export interface PeerResult {
  readonly compared: Figures
  readonly faults: Readonly<Record<Fault, number>>
}

export async function runPeer(plan: Plan): Promise<PeerResult> {
  const { catalogue, redisPorts, comparedMs } = plan
  const eviction = ['--maxmemory', String(plan.memoryBytes), '--maxmemory-policy', 'allkeys-lru']
  await using pages = await startRedis(redisPorts[0] as number, eviction)
  await using state = await startRedis(redisPorts[1] as number, [])
  await using shops = new Shops(plan.shopPorts)
  await shops.start('bentocache', redisPorts, catalogue.products, plan.folder)

  const customers = new Customers(shops.ports, catalogue, plan.customers)
  const progress = (): string => `${clockOf(comparedMs - meter.elapsedMs)} left, then ringcache`
  using meter: Meter = new Meter({
    name: 'bentocache',
    shops,
    customers,
    serverPids: () => [pages.pid, state.pid],
    progress,
  })
  await customers.arrive()
  await meter.start()
  await customers.shopUntil(() => meter.elapsedMs > comparedMs)
  const compared = await meter.read()
  await customers.leave()
  return { compared, faults: customers.witness.faults }
}

async function startRedis(port: number, more: readonly string[]): Promise<AsyncDisposable & { pid: number }> {
  const args = ['--port', String(port), '--bind', '127.0.0.1', '--save', '', ...more]
  const server = new ServerProcess('redis-server', () => args)
  await server.waitFor('listening', () => accepts(port))
  return { pid: server.pid, [Symbol.asyncDispose]: () => server.stop() }
}
