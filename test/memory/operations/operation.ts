/**
 * Types for the operations of the memory test. An operation is a scenario that makes nodes hold or transfer much data
 * while their memory is already full. Each operation must leave the cluster with its three original members, and throws
 * if it fails.
 */

import type { Cache } from '../../../src/client/cache.ts'
import type { ClusterNode } from '../../harness/cluster/cluster-node.ts'
import type { LimitedCluster } from '../limited-cluster.ts'
import type { Pages } from '../pages.ts'
import type { Plan } from '../plan.ts'
import type { Refusals } from '../refusals.ts'
import type { Values } from '../values.ts'
import type { Workload } from '../workload.ts'

export interface OperationContext {
  readonly plan: Plan
  readonly cluster: LimitedCluster
  /** The member on which single-node operations act. */
  readonly target: ClusterNode
  readonly cache: Cache<Uint8Array>
  readonly workload: Workload
  readonly pages: Pages
  readonly values: Values
  readonly refusals: Refusals
  /** Begins a new phase of the operation. Each phase gets its own line in the output. */
  phase(name: string): void
  /** Fails the seed, but lets its remaining operations run. */
  fail(problem: string): void
}

export type Operations = Readonly<Record<string, (scene: OperationContext) => Promise<void>>>

export function atOnce<T>(count: number, run: (index: number) => Promise<T>): Promise<T[]> {
  return Promise.all(Array.from({ length: count }, (_, index) => run(index)))
}
