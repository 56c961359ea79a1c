/** What every node offers to its modules (node-module.ts). `NodeCore` implements it. */

import type { ClusterControl } from '../control/cluster-control.ts'
import type { ControlPlane } from '../control/control-plane.ts'
import type { NodeOptions } from '../control/node-options.ts'
import type { Finding } from '../control/rebalance/findings.ts'
import type { FullDataPlane } from '../features/features.ts'
import type { CallMonitor } from '../features/inspection/call-monitor.ts'
import type { Clock } from '../kernel/clock.ts'
import type { CacheError } from '../kernel/errors.ts'
import type { Log } from '../kernel/log.ts'
import type { ConnectionBudget } from '../kernel/memory/connection-budget.ts'
import type { MemoryAccount } from '../kernel/memory/memory-account.ts'
import type { Random } from '../kernel/random.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import type { StartObstacle } from '../kernel/start-obstacle.ts'
import type { WorkScheduler } from '../kernel/timing/work-scheduler.ts'
import type { MetricFamily } from '../observability/metric-families.ts'
import type { NodeObserver } from '../observability/observer.ts'
import type { Audit } from '../security/audit.ts'
import type { Callers } from '../security/callers.ts'
import type { Topology } from '../topology/topology.ts'
import type { AdminApi, ClientMessage } from '../wire/services/admin.ts'
import type { DiskWatch } from './conditions/disk-watch.ts'
import type { DuplicateWatch } from './conditions/duplicate-watch.ts'
import type { NodeJobs } from './jobs/node-jobs.ts'

export interface NodeContext {
  readonly options: NodeOptions
  readonly incarnation: string
  readonly ports: {
    readonly clock: Clock
    readonly scheduler: Scheduler
    readonly work: WorkScheduler
    readonly random: Random
    readonly log: Log
    readonly observer: NodeObserver
    readonly audit: Audit
  }
  /** The topology, proposals to change it, and calls to other nodes. */
  readonly control: ControlPlane
  /** The view of the control plane that admin calls use. */
  readonly admin: ClusterControl
  /** Authenticates callers, and issues the tokens with which this node vouches for them. */
  readonly callers: Callers
  /** Sampled latencies, refusals, hot keys and slow calls. */
  readonly calls: CallMonitor
  /** The open streams of clients. */
  clients(): readonly ClientMessage[]
  readonly jobs: NodeJobs
  /** Problems that endanger the next failover, and the reasons why a start or a rebalance is waiting. */
  readonly conditions: {
    readonly disk: DiskWatch
    readonly processes: DuplicateWatch
    readonly obstacle: StartObstacle | undefined
    findings(topology: Topology): Promise<Finding[]>
    dangers(topology: Topology, testsDisks: boolean, votersToAsk?: Topology['voters']): Promise<Finding[]>
  }
  readonly replicaChecks: Pick<AdminApi, 'verifyReplicas'> & {
    findings(topology: Topology): Promise<Finding[]>
  }
  readonly recovery: Pick<AdminApi, 'forceRecovery'>
  /** The entries and logs of this node. Undefined until the first topology. */
  readonly dataPlane: FullDataPlane | undefined
  readonly memory: MemoryAccount
  readonly connections: ConnectionBudget
  /** The fatal error of the node, or undefined while it can continue. */
  readonly failure: CacheError | undefined
  metrics(): readonly MetricFamily[]
}
