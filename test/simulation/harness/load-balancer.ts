/** A TCP load balancer in front of all nodes, which learns of their state only from periodic health checks. */

import type { TestCluster, TestNode } from '../../../src/testing/test-cluster.ts'

export interface BalancerSettings {
  readonly chooses: 'in turn' | 'by source'
  /** The time between two health checks. */
  readonly noticeMs: number
  /** Whether a connection that a node refuses goes to another node. Otherwise its client gets no answer. */
  readonly redispatches: boolean
}

export class LoadBalancer {
  readonly #cluster: TestCluster
  readonly #settings: BalancerSettings
  readonly #sources: string[] = []
  #listed: TestNode[] = []
  #turn = 0

  constructor(cluster: TestCluster, settings: BalancerSettings) {
    this.#cluster = cluster
    this.#settings = settings
    this.#check()
  }

  lists(node: TestNode): boolean {
    return this.#listed.includes(node)
  }

  /** Returns the address of the node that gets the next connection of `host`, or undefined if none answers. */
  choose(host: string): string | undefined {
    const { chooses, redispatches } = this.#settings
    if (!this.#sources.includes(host)) this.#sources.push(host)
    const nodes = this.#listed.filter(({ core }) => core !== undefined || !redispatches)
    const node = nodes[(chooses === 'in turn' ? this.#turn++ : this.#sources.indexOf(host)) % nodes.length]
    return node?.core && node.address
  }

  #check(): void {
    const { nodes, time } = this.#cluster
    this.#listed = nodes.filter(
      ({ core }) => core?.state === 'serving' && !core.isStopping && core.control.hasMajority,
    )
    time.after(this.#settings.noticeMs, () => this.#check())
  }
}
