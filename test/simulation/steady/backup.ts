/**
 * Backs up a test cluster. Real nodes request the parts of a backup from each other through gRPC, but this helper uses
 * direct calls.
 */

import { BackupRun, type BackupRunPorts } from '../../../src/backup/backup-run.ts'
import { PartAgent } from '../../../src/backup/part-agent.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { requireTopology } from '../../../src/node/admin/topology-changes.ts'
import { partSourceOf } from '../../../src/node/backup/part-source.ts'
import type { NodeCore } from '../../../src/node/node-core.ts'
import { immediateCompression } from '../../../src/snapshot/compression.ts'
import type { TestNode } from '../../../src/testing/test-cluster.ts'
import { MemoryStore } from '../../support/backup/memory-store.ts'

export function coreOf({ core, nodeId }: TestNode): NodeCore {
  if (core === undefined) throw new Error(`${nodeId} is not running`)
  return core
}

/** @param writeMs how long the store takes for each piece of a file */
export async function backUp(leader: TestNode, nodes: readonly TestNode[], writeMs: number): Promise<void> {
  const store = new MemoryStore()
  store.delay = () => sleep(leader.host, writeMs)
  const agents = new Map(nodes.map((node) => [node.address, agentOf(coreOf(node), store)]))
  const core = coreOf(leader)
  const ports: BackupRunPorts = {
    ...core.ports,
    topology: () => requireTopology(core.admin),
    confirmedMs: () => core.control.voterContactMs(),
    parts: { writeParts: async (address, request) => (agents.get(address) as PartAgent).ask(request) },
  }
  await new BackupRun(
    { name: 'planned', place: '', bytesPerSecond: 0, resume: false },
    store,
    ports,
    {},
  ).run()
  for (const agent of agents.values()) agent.close()
}

function agentOf(core: NodeCore, store: MemoryStore): PartAgent {
  return new PartAgent({
    ...core.ports,
    nodeId: core.options.nodeId,
    compression: immediateCompression,
    open: async () => store,
    source: (partitions) => partSourceOf(core.dataPlane, partitions),
  })
}
