/**
 * Defines the outages that make a three-node cluster unusable for the client on the machine `app`. If a single node
 * remains, it is the first node.
 */

import { CacheError } from '../../../src/kernel/errors.ts'
import type { TestCluster } from '../../../src/testing/index.ts'

export interface Outage {
  begin(cluster: TestCluster): void
  end(cluster: TestCluster): void
}

/** Cuts the network between two groups of machines, in both directions. */
export function cutOff({ network }: TestCluster, some: readonly string[], others: readonly string[]): void {
  for (const one of some)
    for (const other of others) {
      network.cut(one, other)
      network.cut(other, one)
    }
}

/** Runs a call, and returns its result or error together with its duration. */
export async function timed(
  cluster: TestCluster,
  call: () => Promise<unknown>,
): Promise<{ result: unknown; ms: number }> {
  const startedMs = cluster.time.monotonicMs()
  const result = await cluster.run(call().catch((error: unknown) => error))
  return { result, ms: cluster.time.monotonicMs() - startedMs }
}

function startMissing(cluster: TestCluster): void {
  for (const node of cluster.nodes) if (node.core === undefined) cluster.startNode(node)
}

function dead(from: number): Outage {
  return {
    begin: (cluster) => {
      for (const node of cluster.nodes.slice(from)) cluster.killNode(node)
    },
    end: startMissing,
  }
}

function hung(from: number): Outage {
  return {
    begin: ({ nodes }) => {
      for (const { host } of nodes.slice(from)) host.pause()
    },
    end: ({ nodes }) => {
      for (const { host } of nodes.slice(from)) host.resume()
    },
  }
}

export const LOST_MAJORITY: Outage = dead(1)

export const OUTAGES: Readonly<Record<string, Outage>> = {
  'all nodes are dead': dead(0),
  'two of three nodes are dead': LOST_MAJORITY,
  'all nodes hang': hung(0),
  'two of three nodes hang': hung(1),
  'the client is on the side of the minority': {
    begin: (cluster) => cutOff(cluster, ['app', 'node-1'], ['node-2', 'node-3']),
    end: ({ network }) => network.healAll(),
  },
  'no node reaches another': {
    begin: (cluster) => {
      cutOff(cluster, ['node-1'], ['node-2', 'node-3'])
      cutOff(cluster, ['node-2'], ['node-3'])
    },
    end: ({ network }) => network.healAll(),
  },
  'a restarted node waits for the others': {
    begin: (cluster) => {
      dead(0).begin(cluster)
      for (const node of cluster.nodes.slice(0, 1)) cluster.startNode(node)
    },
    end: startMissing,
  },
}

/** Makes all nodes answer that they accept no tunnels. */
export function refuseRelays(cluster: TestCluster): void {
  for (const { core } of cluster.nodes)
    core?.control.calls.serve({ name: 'reach', request: {}, reply: {} }, () =>
      Promise.reject(new CacheError('UNSUPPORTED', 'an unknown call')),
    )
}
