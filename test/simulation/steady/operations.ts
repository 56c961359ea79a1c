/**
 * Implements the planned operations from which a seed chooses. Each operation follows the user guide, and ends once it
 * has taken effect. Replacing certificates is tested on real sockets in test/integration/security/tls.test.ts, because the
 * simulated network has no TLS.
 */

import type { Admin } from '../../../src/admin/admin.ts'
import type { Random } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { AccessAdmin } from '../../../src/node/admin/access-admin.ts'
import type { TestCluster, TestNode } from '../../../src/testing/test-cluster.ts'
import { adminOf } from '../../harness/admin-on-cluster.ts'
import { rule } from '../../support/clusters/guarded-cluster.ts'
import { backUp, coreOf } from './backup.ts'
import { addClientLatency, REGION, slowDownDisks } from './deployment.ts'
import { pick } from './draw.ts'
import { MESSAGE_HOSTS } from './message-traffic.ts'
import type { Obstacles } from './obstacles.ts'
import type { OperationName, Plan, Workload } from './workload.ts'

/** The smallest number of nodes with which a cluster can fail over. */
const NODES_MIN = 3
const POLL_MS = 50
const WAIT = { wait: true } as const

export class Operator implements Record<OperationName, () => Promise<unknown>> {
  readonly #cluster: TestCluster
  readonly #workload: Workload
  readonly #plan: Plan
  readonly #random: Random
  readonly #admin: Admin
  readonly #obstacles: Obstacles | undefined

  constructor(cluster: TestCluster, workload: Workload, plan: Plan, random: Random, obstacles?: Obstacles) {
    this.#obstacles = obstacles
    this.#cluster = cluster
    this.#workload = workload
    this.#plan = plan
    this.#random = random
    this.#admin = adminOf(cluster)
  }

  restart(): Promise<void> {
    return this.#restart(this.#anyNode(this.#obstacles?.forwarded), pick(this.#random, [0, 500, 3000]))
  }

  async rollingRestart(): Promise<void> {
    for (const node of this.#running()) await this.#restart(node, 0)
  }

  async join(): Promise<void> {
    const cluster = this.#cluster
    const node = cluster.addNode()
    slowDownDisks(node, this.#plan)
    for (let i = 0; i < this.#workload.clients; i++)
      addClientLatency({ cluster, workload: this.#workload }, `app-${i}`)
    for (const host of MESSAGE_HOSTS) addClientLatency({ cluster, workload: this.#workload }, host)
    await this.#start(node)
    await this.#admin.rebalance(WAIT)
  }

  async drain(): Promise<void> {
    const { nodeId } = await this.#spareNode()
    await this.#admin.drainNode(nodeId, WAIT)
    await this.#admin.drainNode(nodeId, { undo: true })
    await this.#admin.rebalance(WAIT)
  }

  async decommission(): Promise<void> {
    const node = await this.#spareNode()
    await this.#obstacles?.beforeStop(node)
    await adminOf(this.#cluster, this.#running(node)).decommissionNode(node.nodeId, WAIT)
    await this.#stop(node)
  }

  async failover(): Promise<void> {
    const from = this.#anyNode()
    await this.#admin.failoverNode(from.nodeId, this.#anyNode(from).nodeId)
    await this.#admin.failbackNode(from.nodeId)
  }

  backup(): Promise<void> {
    return backUp(this.#anyNode(), this.#running(), this.#plan.slowWriteMs)
  }

  async changeRegions(): Promise<void> {
    const { regions } = this.#admin
    await regions.create('other')
    await regions.alter(REGION, { ttl: '2h', durability: pick(this.#random, ['quorum', 'all'] as const) })
    await regions.drop('other')
  }

  /** Grants and revokes a permission of a role that the clients do not have. */
  async changeRules(): Promise<void> {
    const core = coreOf(this.#anyNode())
    const access = new AccessAdmin({
      control: core.admin,
      accessTable: () => core.dataPlane?.access,
      requiresAuthentication: () => true,
    })
    const reading = rule({ pattern: '*', permissions: ['read'], roles: ['reports'] })
    for (const action of ['ALLOW', 'DENY'] as const)
      await access.changeAccess({ action, rule: reading, open: false })
  }

  async #restart(node: TestNode, downMs: number): Promise<void> {
    await this.#admin.checkSafe(WAIT)
    await this.#obstacles?.beforeStop(node)
    await this.#stop(node)
    await sleep(this.#cluster.time, downMs)
    await this.#start(node)
    await this.#admin.checkSafe(WAIT)
  }

  async #stop(node: TestNode): Promise<void> {
    const error = await this.#cluster.stopNode(node)
    if (error !== undefined) throw error
  }

  async #start(node: TestNode): Promise<void> {
    this.#cluster.startNode(node)
    while (node.core?.state !== 'serving') await sleep(this.#cluster.time, POLL_MS)
    await this.#obstacles?.untilNodesResolve()
  }

  /**
   * Chooses a node that can be drained or removed. If the cluster has only `NODES_MIN` nodes, another node joins first.
   */
  async #spareNode(): Promise<TestNode> {
    if (this.#running().length === NODES_MIN) await this.join()
    return this.#anyNode(this.#obstacles?.forwarded)
  }

  #anyNode(except?: TestNode): TestNode {
    return pick(this.#random, this.#running(except))
  }

  #running(except?: TestNode): TestNode[] {
    return this.#cluster.nodes.filter((node) => node.core !== undefined && node !== except)
  }
}
