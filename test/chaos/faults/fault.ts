/** Defines the interface of an injectable fault, and the context that a fault receives. */

import { integerBetween, type Random } from '../../../src/kernel/random.ts'
import type { ClusterNode } from '../../harness/cluster/cluster-node.ts'
import type { CommandLine } from '../../harness/cluster/command-line.ts'
import type { ProcessCluster } from '../../harness/cluster/process-cluster.ts'
import type { End, Network } from '../../harness/network/network.ts'

export interface FaultContext {
  readonly cluster: ProcessCluster
  readonly network: Network
  readonly clients: readonly End[]
  readonly random: Random
  readonly commandLine: CommandLine
  /** Returns the nodes that are the primary of at least one partition. */
  leaders(): Promise<readonly End[]>
  /** Waits until every partition is served and fully replicated. @throws when that takes too long. */
  untilSafe(): Promise<void>
}

export interface Fault {
  /** A one-line description of the fault, for the documentation and the report. */
  readonly about: string
  /** Returns the reason why the fault cannot be injected in this run, or undefined if it can. */
  problem(context: FaultContext): string | undefined
  /**
   * Injects the fault, keeps it active for a while, and removes it.
   * @returns a description of the affected nodes and what was done to them
   */
  inject(context: FaultContext): Promise<string>
}

/** Thrown when a fault cannot be injected as planned. The run then fails, regardless of how the cluster behaved. */
export class FaultError extends Error {}

/** Picks a random running node. Primaries are preferred, because faults have the most impact on them. */
export async function anyNode({ cluster, random, leaders }: FaultContext): Promise<ClusterNode> {
  const leading = await leaders()
  const primaries = cluster.running.filter(({ id }) => leading.includes(id))
  const wantsPrimary = integerBetween(random, 0, 3) > 0 && primaries.length > 0
  return pick(random, wantsPrimary ? primaries : cluster.running)
}

export function pick<T>(random: Random, list: readonly T[]): T {
  if (list.length === 0) throw new FaultError('there is nothing to choose from')
  return list[integerBetween(random, 0, list.length - 1)] as T
}

export function between(random: Random, minMs: number, maxMs: number): number {
  return integerBetween(random, minMs, maxMs)
}

export function noObstacle(): undefined {
  return undefined
}

export function seconds(ms: number): string {
  return `${(ms / 1000).toFixed(1)} s`
}
