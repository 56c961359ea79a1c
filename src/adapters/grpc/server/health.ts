/**
 * The standard health service (https://github.com/grpc/grpc/blob/master/doc/health-checking.md), so that load balancers
 * and container health checks work with ringcache.
 */

import type { HealthImplementation } from 'grpc-health-check'
import type { GrpcService, LateService } from './server.ts'

/**
 * The name of the readiness check, which reports SERVING while the node can serve calls. The name is empty, which in
 * gRPC health checking means the server as a whole.
 */
export const READINESS = ''
/**
 * The health check that reports SERVING while the node holds replicas. A node without replicas still answers calls, by
 * forwarding them.
 */
export const REPLICAS = 'ringcache.replicas'
/** The health check that reports SERVING while the node can reach a majority of the voters. */
export const MAJORITY = 'ringcache.majority'
/** The health check that reports SERVING unless some partitions need an operator to recover them. */
export const INTACT = 'ringcache.intact'
/**
 * The health check that reports SERVING unless the process must be restarted. A node that cannot reach a majority still
 * passes, because a restart would lose its entries.
 */
export const LIVENESS = 'ringcache.liveness'
/** The health check that reports SERVING as long as the node's cluster has never had another member. */
export const ALONE = 'ringcache.alone'
/** An alias of the `READINESS` health check. */
const CACHE = 'ringcache.v1.Cache'

const NAMES = [READINESS, CACHE, REPLICAS, MAJORITY, INTACT, LIVENESS, ALONE]

/** Tracks and serves the status of each health check. Every status starts as NOT_SERVING. */
export class HealthService {
  readonly service: LateService = { path: '/grpc.health.', isUsual: true, load: () => this.#load() }
  /** The implementation from `grpc-health-check`, or undefined until that package has been loaded. */
  #health: HealthImplementation | undefined
  readonly #serving = new Set<string>()

  set(name: string, isServing: boolean): void {
    // Skip an unchanged status, because every call of `setStatus` notifies all watchers.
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
