/**
 * The standard health service (https://github.com/grpc/grpc/blob/master/doc/health-checking.md), so that load balancers
 * and container health checks work with ringcache.
 */

import type { HealthImplementation } from 'grpc-health-check'
import type { GrpcService, LateService } from './server.ts'

/** Serving while calls succeed. This is also the health of the server as a whole. */
export const READINESS = ''
/** Serving while the node holds replicas. A node without replicas still answers calls, by forwarding them. */
export const REPLICAS = 'ringcache.replicas'
/** Serving while the node reaches a majority of the voters. */
export const MAJORITY = 'ringcache.majority'
/** Serving unless some partitions wait for an operator to recover them. */
export const INTACT = 'ringcache.intact'
/** Serving unless the process must be restarted. A restart would cost a node without a majority its entries. */
export const LIVENESS = 'ringcache.liveness'
/** Serving while the node's cluster has never had another member. */
export const ALONE = 'ringcache.alone'
/** Another name of `READINESS`. */
const CACHE = 'ringcache.v1.Cache'

const NAMES = [READINESS, CACHE, REPLICAS, MAJORITY, INTACT, LIVENESS, ALONE]

/** Every service starts as NOT_SERVING. */
export class HealthService {
  readonly service: LateService = { path: '/grpc.health.', isUsual: true, load: () => this.#load() }
  /** Undefined until it is loaded. */
  #health: HealthImplementation | undefined
  readonly #serving = new Set<string>()

  set(name: string, isServing: boolean): void {
    // Every report is sent to all watchers, so only changes are reported.
    if (isServing === this.#serving.has(name)) return
    if (isServing) this.#serving.add(name)
    else this.#serving.delete(name)
    this.#health?.setStatus(name, statusOf(isServing))
    if (name === READINESS) this.set(CACHE, isServing)
  }

  stop(): void {
    for (const name of [READINESS, REPLICAS, MAJORITY]) this.set(name, false)
  }

  async #load(): Promise<GrpcService> {
    const { HealthImplementation } = await import('grpc-health-check')
    const health = new HealthImplementation()
    for (const name of NAMES) health.setStatus(name, statusOf(this.#serving.has(name)))
    this.#health = health
    return (server) => health.addToServer(server)
  }
}

function statusOf(serving: boolean): 'SERVING' | 'NOT_SERVING' {
  return serving ? 'SERVING' : 'NOT_SERVING'
}
