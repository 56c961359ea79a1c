/**
 * State shared by all parts of replication at one node.
 */

import type { Engine } from '../../engine/engine.ts'
import type { Clock } from '../../kernel/clock.ts'
import type { Log } from '../../kernel/log.ts'
import type { MemoryAccount } from '../../kernel/memory/memory-account.ts'
import type { BrokenRules } from '../../kernel/rule-switch.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import type { WorkScheduler } from '../../kernel/timing/work-scheduler.ts'
import type { OperationTable } from './clients/operation-table.ts'
import type { AdoptedTopology } from './cluster/adopted-topology.ts'
import type { PeerActivity } from './cluster/peer-activity.ts'
import type { StatePorts } from './feature-ports.ts'
import type { RegionTable } from './regions/region-table.ts'
import type { ReplicaFaults } from './replicas/replica-faults.ts'
import type { ReplicaTable } from './replicas/replica-table.ts'

export interface NodeState {
  readonly engine: Engine
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly work: WorkScheduler
  readonly memory: MemoryAccount
  /** Writes messages for operators. It is not called `log`, because that name means the replicated log. */
  readonly logger: Log
  readonly topology: AdoptedTopology
  readonly regions: RegionTable
  readonly features: StatePorts
  readonly replicas: ReplicaTable
  /** The results of recent writes, with which retries are answered. */
  readonly operations: OperationTable
  readonly faults: ReplicaFaults
  readonly peerActivity: PeerActivity
  /** Safety rules that a test switches off, to show that they are needed. Undefined in production. */
  readonly brokenRules: BrokenRules | undefined
}
